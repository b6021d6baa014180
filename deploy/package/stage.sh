# shellcheck shell=bash disable=SC2034 # Those who source this use its variables.
# What the Debian package and the tarball share: their options, and the files that they install. Sourced by both.
set -euo pipefail
umask 022
export LC_ALL=C
top=$(realpath "$(dirname "${BASH_SOURCE[0]}")/../..")

die() {
  echo "error: $1" >&2
  exit "${2:-1}"
}

# Sets program, native, out, revision, key, version, architecture and work.
read_options() { # USAGE ARGUMENT…
  local usage=$1 names=()
  shift
  native='' revision=1 key=''
  while [ $# -gt 0 ]; do
    case $1 in
      --native) native=${2:?needs a program} && shift ;;
      --revision) revision=${2:?needs a number} && shift ;;
      --sign) key=$(realpath -e "${2:?needs a key file}") && shift ;;
      -h | --help) echo "$usage" && exit ;;
      -*) die "unknown option $1"$'\n'"$usage" 2 ;;
      *) names+=("$1") ;;
    esac
    shift
  done
  [ ${#names[@]} = 2 ] || die "name a program and a folder"$'\n'"$usage" 2
  [[ $revision =~ ^[0-9]+$ ]] || die "the revision $revision is not a number" 2
  program=$(realpath -e "${names[0]}")
  native=$(realpath -e "${native:-$program}")
  case $(readelf --file-header "$program" | sed -n 's/ *Machine: *//p') in
    *X86-64) architecture=amd64 triplet=x86_64-linux-gnu ;;
    AArch64) architecture=arm64 triplet=aarch64-linux-gnu ;;
    *) die "$program is no program for amd64 or arm64" ;;
  esac
  version=$("$native" --version) || die "$native does not run here. Name a build for this machine with --native"
  [[ $version = "zoneward "* ]] || die "$native is not Zoneward"
  read -r _ version _ <<<"$version"
  mkdir -p "${names[1]}"
  out=$(realpath "${names[1]}")
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
}

# Writes the files as they lie below /usr or /usr/local.
stage() { # FOLDER PREFIX
  local to=$1 share=$1/share entry
  mkdir -p "$to/bin" "$share"/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
  "$(command -v "$triplet-strip" || echo strip)" -o "$to/bin/zoneward" "$program"
  chmod 755 "$to/bin/zoneward"
  install -D -m 644 -t "$to/lib/systemd/system" "$top"/deploy/systemd/zoneward*
  install -D -m 644 -t "$to/lib/systemd/user" "$top/deploy/systemd/user/zoneward.service"
  install -D -m 644 -t "$to/lib/sysusers.d" "$top/deploy/sysusers.d/zoneward.conf"
  install -D -m 755 -t "$share/zoneward" "$top"/deploy/package/{prepare,restart}.sh "$top/deploy/desktop/open.sh"
  install -D -m 644 "$top/nodes/console/src/widgets/assets/mark.svg" "$share/icons/hicolor/scalable/apps/zoneward.svg"
  mkdir "$share/applications"
  for entry in "$top"/deploy/desktop/*.desktop; do
    sed "s,@SHARE@,$2/share/zoneward," "$entry" >"$share/applications/${entry##*/}"
  done

  "$native" --quiet man --dir "$share/man/man1"
  gzip -9n "$share"/man/man1/*
  "$native" completions bash >"$share/bash-completion/completions/zoneward"
  "$native" completions zsh >"$share/zsh/site-functions/_zoneward"
  "$native" completions fish >"$share/fish/vendor_completions.d/zoneward.fish"

  # Messages name pages of the manual, and the pages link to each other and to the examples.
  mkdir -p "$share/doc/zoneward"
  tar -C "$top" -c --exclude=__pycache__ --exclude=deploy/{package,tests} README.md README.zh.md CHANGELOG.md SECURITY.md docs deploy |
    tar -C "$share/doc/zoneward" -x --no-same-owner --no-same-permissions
  install -m 644 -t "$share/doc/zoneward" "$top/deploy/package/LICENSES.txt"
}

# Adds a file in the output folder to the checksums there, signs them if there is a key, and prints the file's path.
finish() { # NAME
  (
    cd "$out"
    touch SHA256SUMS
    { awk -v name="$1" '$2 != name' SHA256SUMS && sha256sum "$1"; } | sort -k2 >"$work/sums"
    cp "$work/sums" SHA256SUMS
    if [ -e SHA256SUMS.sig ]; then
      rm SHA256SUMS.sig
      [ -n "$key" ] || echo "warning: the checksums have changed, so their signature is deleted. Use --sign" >&2
    fi
    [ -z "$key" ] || ssh-keygen -q -Y sign -n zoneward -f "$key" SHA256SUMS || die "cannot sign with $key"
  )
  echo "$out/$1"
}
