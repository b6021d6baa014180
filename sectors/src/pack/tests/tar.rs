//! Each sector unpacks by itself with the `tar` programs that people have.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::process::Command;

use super::*;

/// Unpacks each sector into a folder of its own.
fn unpack(shelf: &Shelf, program: &str) -> Vec<tempfile::TempDir> {
    let one = |sector: &SectorId| {
        let dir = tempfile::tempdir().unwrap();
        let reader = OpenSectors::open(shelf, shelf.table.number(*sector)).unwrap();
        let raw = reader.read_raw(0..reader.layout().raw_len()).unwrap();
        fs::write(dir.path().join("tar"), zstd::decode_all(&raw[..]).unwrap()).unwrap();
        let run =
            Command::new(program).args(["-xf", "tar"]).env("LC_ALL", "C.UTF-8").current_dir(&dir).output().unwrap();
        assert!(run.status.success(), "{program}: {}", String::from_utf8_lossy(&run.stderr));
        dir
    };
    shelf.sectors.keys().map(one).collect()
}

fn programs() -> impl Iterator<Item = &'static str> {
    let bsd =
        Command::new("bsdtar").arg("--version").output().inspect_err(|_| zoneward_support::skip("there is no bsdtar"));
    ["tar"].into_iter().chain(bsd.map(|_| "bsdtar"))
}

#[test]
fn a_hard_link_is_a_member_only_in_the_sector_of_its_file() {
    let src = tempfile::tempdir().unwrap();
    let at = |name: &str| src.path().join(name);
    let files = [("a", 1000), ("b", 600 << 10), ("m", 3 << 20), ("x2", 10), ("x5", 700)];
    let links = [("a", "a2"), ("a", "c"), ("b", "d"), ("a", "x1"), ("m", "x3"), ("x2", "x4"), ("b", "x6")];
    files.iter().for_each(|(name, len)| fs::write(at(name), noise(*len as u64, *len)).unwrap());
    links.iter().for_each(|(file, name)| fs::hard_link(at(file), at(name)).unwrap());
    let mut shelf = Shelf::new(21);
    let (layer, _) = pack(&mut shelf, src.path(), &[], || {});
    for program in programs() {
        let sectors = unpack(&shelf, program);
        let is_member = |name: &&str| sectors.iter().any(|dir| dir.path().join("src").join(name).exists());
        assert_eq!(links.iter().map(|link| link.1).filter(is_member).collect::<Vec<_>>(), ["a2", "c", "d", "x4"]);
    }
    let out = tempfile::tempdir().unwrap();
    assert_eq!(bring_back(&shelf, &[layer], out.path(), true).failed, []);
    let inode = |name| fs::metadata(out.path().join("src").join(name)).unwrap().ino();
    assert!(links.iter().all(|(file, name)| inode(file) == inode(name)));
}

#[test]
fn long_names_that_are_not_utf8_unpack() {
    let src = tempfile::tempdir().unwrap();
    let (long, sparse) = (OsStr::from_bytes(&[0xe4; 150]), OsStr::from_bytes(b"sparse\xff"));
    fs::write(src.path().join(long), "content").unwrap();
    symlink(long, src.path().join("link")).unwrap();
    fs::File::create(src.path().join(sparse)).unwrap().set_len(1 << 20).unwrap();
    let mut shelf = Shelf::new(22);
    pack(&mut shelf, src.path(), &[], || {});
    for dir in programs().flat_map(|program| unpack(&shelf, program)) {
        assert_eq!(fs::read(dir.path().join("src/link")).unwrap(), b"content");
        assert!(dir.path().join("src").join(sparse).exists());
    }
}
