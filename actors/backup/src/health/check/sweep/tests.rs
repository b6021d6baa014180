use std::collections::{BTreeMap, BTreeSet};

use super::*;

const PATHS: [&str; 8] = ["", "a", "a/b", "a/b/c", "a/bc", "a.b", "ab", "b"];

/// Layers whose lines follow from their ids. An entry's fact is its layer.
#[derive(Default)]
struct Drawn {
    read: BTreeSet<(LayerId, usize)>,
    /// This layer's third part cannot be read.
    faulty: Option<LayerId>,
    entries: BTreeMap<usize, Vec<(Vec<u8>, LayerId)>>,
    broken: Vec<usize>,
}

fn line(layer: LayerId, path: usize) -> Option<Option<LayerId>> {
    [None, None, Some(None), Some(Some(layer))][usize::from(layer.0[path] % 4)]
}

impl SweepVisitor for Drawn {
    type Facts = LayerId;

    fn read(
        &mut self,
        layer: LayerId,
        part: usize,
        into: &mut PrefixCompressedLines<LayerId>,
    ) -> Result<bool, ZoneError> {
        assert!(self.read.insert((layer, part)), "a part is read twice");
        if self.faulty == Some(layer) && part == 2 {
            return Err(CatalogError::Other.into());
        }
        for (i, path) in PATHS.iter().enumerate().skip(2 * part).take(2) {
            if let Some(facts) = line(layer, i) {
                into.push(path.as_bytes().to_vec(), facts)?;
            }
        }
        Ok(2 * part < PATHS.len())
    }

    fn entry(&mut self, path: &[u8], layer: &LayerId, chains: &[usize]) {
        for chain in chains {
            self.entries.entry(*chain).or_default().push((path.to_vec(), *layer));
        }
    }

    fn broken(&mut self, chains: &[usize], _: &ZoneError) {
        self.broken.extend(chains);
    }
}

/// Sorted chains with forks, several first layers, and layers at which none ends.
fn forest(seed: u8) -> Vec<Vec<LayerId>> {
    let mut chains = vec![Vec::new()];
    for n in 0..30 {
        let id = LayerId(*blake3::hash(&[seed, n]).as_bytes().first_chunk().unwrap());
        chains.push([&chains[usize::from(id.0[15]) % chains.len()][..], &[id]].concat());
    }
    chains.retain(|chain| chain.last().is_some_and(|id| id.0[14] > 60));
    chains.sort();
    chains
}

#[test]
fn each_chain_gets_its_own_entries_and_faults_from_one_reading() {
    for seed in 0..200 {
        let chains = forest(seed);
        let faulty = *chains[5].last().unwrap();
        let mut drawn = Drawn { faulty: Some(faulty), ..Drawn::default() };
        sweep(&Vec::from_iter(chains.iter().map(Vec::as_slice)), &mut drawn).unwrap();
        for (i, chain) in chains.iter().enumerate() {
            let mut end = PATHS.len();
            if chain.contains(&faulty) {
                end = (0..4).rfind(|path| line(faulty, *path).is_some()).map_or(0, |last| last + 1);
            }
            let latest = |path| chain.iter().rev().find_map(|layer| line(*layer, path)).flatten();
            let wanted = (0..end).filter_map(|path| Some((PATHS[path].as_bytes().to_vec(), latest(path)?)));
            assert_eq!(drawn.entries.remove(&i).unwrap_or_default(), Vec::from_iter(wanted), "{seed}, {i}");
            assert_eq!(drawn.broken.contains(&i), chain.contains(&faulty), "{seed}, {i}");
        }
    }
}

#[test]
fn a_part_must_follow_the_one_before() {
    let push = |path: &str| PrefixCompressedLines::after(Some(b"b".to_vec())).push(path.into(), Some(())).is_ok();
    assert_eq!(["a", "b", "c"].map(push), [false, false, true]);
}

#[test]
fn a_batch_pays_once_for_a_shared_layer() {
    let ids = [1, 2, 3, 4].map(|n| LayerId([n; 16]));
    let chains = [&ids[..1], &ids[..2], &ids[..4]];
    assert_eq!([0, 1, 2, 3].map(|budget| batch_len(&chains, budget, |_| 1)), [1, 2, 2, 3]);
}
