#!/bin/bash
# Makes all files of a release. It runs as root on Debian 12 for amd64, after release-tools.sh.
usage='usage: release.sh [--tag TAG] [--sign KEY] [--profile NAME | --built AMD64 ARM64] FOLDER
Writes the package, the tarball and the image for amd64 and arm64, LIBRARIES.tsv and SHA256SUMS to the new FOLDER.
  --tag TAG              refuse unless TAG is v and the version, and the checkout is exactly that tag
  --sign KEY             sign FOLDER/SHA256SUMS with this SSH key
  --profile NAME         dist, or the quicker release [default: dist]
  --built AMD64 ARM64    pack these two programs, and build none'
here=$(dirname "$(realpath "$0")")
# shellcheck source=deploy/package/stage.sh
source "$here/stage.sh"
# shellcheck source=deploy/package/base-image.sh
source "$here/base-image.sh"

tag='' key='' profile=dist names=()
declare -A programs=()
while [ $# -gt 0 ]; do
  case $1 in
    --tag) tag=${2:?needs a tag} && shift ;;
    --sign) key=$(realpath -e "${2:?needs a key file}"); shift ;;
    --profile) profile=${2:?needs a name} && shift ;;
    --built)
      programs[amd64]=$(realpath -e "${2:?needs two programs}")
      programs[arm64]=$(realpath -e "${3:?needs two programs}")
      shift 2
      ;;
    -h | --help) echo "$usage" && exit ;;
    -*) die "unknown option $1"$'\n'"$usage" 2 ;;
    *) names+=("$1") ;;
  esac
  shift
done
[ ${#names[@]} = 1 ] || die "name one folder"$'\n'"$usage" 2
folder=$(realpath -m "${names[0]}")
[ ! -e "$folder" ] || die "$folder exists. A release goes into a new folder"
cd "$top"

# The builds take an hour, so all that can be known before is checked first.
triple=aarch64-unknown-linux-gnu
version=$(sed -n 's/^version = "\(.*\)"$/\1/p' Cargo.toml)
if [ -n "$tag" ]; then
  [ "$tag" = "v$version" ] || die "the tag is $tag, but Cargo.toml has the version $version"
  [[ $(git rev-parse -q --verify "$tag^{commit}") = "$(git rev-parse HEAD)" && -z $(git status --porcelain) ]] ||
    die "this checkout is not exactly $tag"
fi
for tool in aarch64-linux-gnu-gcc mmdebstrap arch-test; do
  command -v $tool >/dev/null || die "$tool is missing: run $here/release-tools.sh"
done
arch-test arm64 >/dev/null || die "this kernel runs no programs for arm64: run $here/release-tools.sh"
docker info >/dev/null || die "Docker does not answer"
python3 -B "$here/licences.py" --check

if [ ${#programs[@]} = 0 ]; then
  # This one comes first, because it fails at once if Rust lacks the target.
  CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc cargo build --locked --profile "$profile" --target $triple
  cargo build --locked --profile "$profile"
  programs=([amd64]=${CARGO_TARGET_DIR:-target}/$profile/zoneward [arm64]=${CARGO_TARGET_DIR:-target}/$triple/$profile/zoneward)
fi

# The folder gets its name only when it is whole.
mkdir -p "$(dirname "$folder")"
work=$(mktemp -d "$folder.XXXXXX")
trap 'rm -rf "$work"' EXIT
out=$work/files
mkdir "$out" "$work/image"
for architecture in amd64 arm64; do
  echo "packing for $architecture" >&2
  deb=$("$here/deb.sh" --native "${programs[amd64]}" "${programs[$architecture]}" "$out")
  "$here/tarball.sh" --native "${programs[amd64]}" "${programs[$architecture]}" "$out" >/dev/null
  cp "$deb" "$work/image/zoneward.deb"
  image=zoneward:$version-$architecture
  base=$(base_image $architecture)
  docker build --quiet --network host --platform linux/$architecture --build-arg "BASE=$base" --tag "$image" \
    --file deploy/docker/Dockerfile "$work/image" >/dev/null
  [ "$(docker run --pull never --rm --network none --platform linux/$architecture "$image" --version)" = "$("${programs[amd64]}" --version)" ] ||
    die "the image for $architecture does not run this version"
  docker save "$image" | gzip -n >"$out/zoneward-$version-image-$architecture.tar.gz"
  key='' finish "zoneward-$version-image-$architecture.tar.gz" >/dev/null
done
python3 -B "$here/licences.py" --list >"$out/LIBRARIES.tsv"
finish LIBRARIES.tsv >/dev/null
mv -T "$out" "$folder"
find "$folder" -type f | sort
