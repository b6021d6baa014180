//! What parity repairs, what it costs, and that it never changes a right byte.

use std::collections::BTreeSet;

use super::*;

const COPY: CopyId = CopyId([7; 16]);
const MIB: usize = 1 << 20;

fn noise(len: usize, seed: &str) -> Vec<u8> {
    let mut bytes = vec![0; len];
    blake3::Hasher::new().update(seed.as_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

fn reading(bytes: &[u8]) -> impl Fn(&mut [u8], u64) -> io::Result<()> {
    move |buf, at| {
        buf.copy_from_slice(bytes.get(at as usize..at as usize + buf.len()).ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// Each pair of pieces comes in the wrong order.
fn parity_of(sector: &[u8], piece_len: usize) -> Vec<u8> {
    let (mut builder, mut file) = (ParityBuilder::default(), Vec::new());
    let write = &mut |bytes: &[u8], at: u64| {
        file.resize(file.len().max(at as usize + bytes.len()), 0);
        file[at as usize..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    };
    let pieces = Vec::from_iter(sector.chunks(piece_len).zip((0..).step_by(piece_len)));
    pieces.chunks(2).flat_map(|pair| pair.iter().rev()).for_each(|(piece, at)| builder.add(piece, *at, write).unwrap());
    builder.finish(COPY, sector.len() as u64, &reading(sector), write).unwrap();
    file
}

fn read(sector: ReadAt<'_>, parity: &[u8]) -> io::Result<(Vec<u8>, BlockDamage)> {
    let layout = ParityLayout::of_file(&reading(parity), parity.len() as u64, COPY).unwrap();
    let (mut all, mut sum) = (vec![0; layout.len as usize], BlockDamage::default());
    for (piece, at) in all.chunks_mut(MIB + 16).zip((0..).step_by(MIB + 16)) {
        let BlockDamage { mended, left } = layout.read(sector, &reading(parity), piece, at)?;
        sum = BlockDamage { mended: sum.mended + mended, left: sum.left + left };
    }
    Ok((all, sum))
}

#[test]
#[ignore = "slow"]
fn a_burst_and_a_cut_end_are_repaired_at_every_size_for_at_most_4_percent_and_8_kib() {
    let window = (GROUPS_MAX * GROUP_LEN * BLOCK) as usize;
    for len in [1, 4097, 9728, 131_072, 2 * MIB, 32 * MIB - 1, 32 * MIB, window + 1, 2 * window - 1, 2 * window + 5000]
    {
        let sector = noise(len, "sector");
        let parity = parity_of(&sector, MIB + 16);
        assert!(parity.len() <= len / 25 + 2 * BLOCK_LEN + 200, "{len}: {}", parity.len());
        assert!(ParityLayout::new(len as u64).unwrap().is_whole(&reading(&parity), parity.len() as u64, COPY), "{len}");
        let burst = if len < 32 * MIB { (len * 3).div_ceil(100) } else { MIB };
        for at in [0, (len / 2 + 1).min(len - burst), window.min(len).saturating_sub(burst / 2).min(len - burst)] {
            let mut hit = sector.clone();
            hit[at..at + burst].copy_from_slice(&noise(burst, "burst"));
            let (back, harm) = read(&reading(&hit), &parity).unwrap();
            assert!(back == sector && harm.mended > 0 && harm.left == 0, "{len} at {at}: {harm:?}");
        }
        assert!(read(&reading(&sector[..len - burst]), &parity).unwrap().0 == sector, "{len}");
    }
}

#[test]
fn the_file_is_the_same_however_the_bytes_came_and_bytes_that_come_twice_are_refused() {
    let sector = noise(300_000, "sector");
    assert!([1000, 4096, 70_001].iter().all(|len| parity_of(&sector, *len) == parity_of(&sector, MIB)));
    let (mut builder, write) = (ParityBuilder::default(), &mut |_: &[u8], _| Ok(()));
    builder.add(&sector[..100], 0, write).unwrap();
    assert!(builder.add(&sector[..100], 99, write).is_err());
    let mut builder = ParityBuilder::default();
    builder.add(&sector, 0, write).unwrap();
    assert!(builder.finish(COPY, 300_000, &reading(&noise(300_000, "misread")), write).is_err());
}

#[test]
fn unreadable_blocks_are_repaired_unless_they_share_a_group() {
    let sector = noise(MIB, "sector");
    let (parity, groups) = (parity_of(&sector, MIB), ParityLayout::new(MIB as u64).unwrap().groups);
    let with_bad = |bad: [u64; 2]| {
        let disk = |buf: &mut [u8], at: u64| match bad
            .iter()
            .any(|block| (at / BLOCK..(at + buf.len() as u64).div_ceil(BLOCK)).contains(block))
        {
            true => Err(Errno::IO.into()),
            false => reading(&sector)(buf, at),
        };
        read(&disk, &parity)
    };
    assert!(with_bad([3, 200]).unwrap() == (sector.clone(), BlockDamage { mended: 2, left: 0 }));
    assert_eq!(with_bad([3, 3 + groups]).unwrap_err().raw_os_error(), Some(Errno::IO.raw_os_error()));
}

#[test]
fn wrong_parity_changes_no_byte_and_is_seen() {
    let sector = noise(20_000, "sector");
    let right = parity_of(&sector, MIB);
    let (layout, len) = (ParityLayout::new(20_000).unwrap(), right.len() as u64);
    for at in (0..right.len()).filter(|at| at % 97 == 0 || *at < 70 || *at > right.len() - 70) {
        let mut wrong = right.clone();
        wrong[at] ^= 1;
        assert!(read(&reading(&sector), &wrong).unwrap() == (sector.clone(), BlockDamage::default()), "{at}");
        assert!(!layout.is_whole(&reading(&wrong), len, COPY), "{at}");
    }
    let (back, harm) = read(&reading(&sector), &parity_of(&noise(20_000, "other"), MIB)).unwrap();
    assert!(back == sector && harm.mended == 0);
    assert_eq!(ParityLayout::of_file(&reading(&right), len, CopyId([8; 16])), None);
}

/// The figures in `docs/dev/decisions.md`. The test above shows that only a shared group matters.
#[test]
fn most_sectors_of_2_gib_survive_a_hundred_scattered_bad_blocks() {
    let layout = ParityLayout::new(2 << 30).unwrap();
    for (count, least) in [(10, 9900), (100, 7000)] {
        let drawn = noise(10_000 * count * 4, "places");
        let survives = |places: &&[[u8; 4]]| {
            let blocks =
                BTreeSet::from_iter(places.iter().map(|place| u64::from(u32::from_le_bytes(*place)) % layout.blocks));
            BTreeSet::from_iter(blocks.iter().map(|b| (layout.window_of(*b).at, b % layout.groups))).len()
                == blocks.len()
        };
        let survived = drawn.as_chunks().0.chunks(count).filter(survives).count();
        println!("{count} bad blocks in 2 GiB: {survived} of 10,000 sectors are mended whole");
        assert!(survived >= least);
    }
}

#[test]
fn the_checksums_of_two_runs_give_that_of_both() {
    let bytes = noise(MIB + 5000, "both");
    for second_len in [0, 1, BLOCK_LEN, MIB + 16, bytes.len()] {
        let (first, second) = bytes.split_at(bytes.len() - second_len);
        assert_eq!(crc_of_both(crc(first), crc(second), second_len as u64), crc(&bytes), "{second_len}");
    }
}
