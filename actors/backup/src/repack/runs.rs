//! A catalog is a chain of layers, each with the changes of one backup. After backups are forgotten, the states between
//! some layers are not needed, and a prune can merge those layers into one. This module finds them.
//!
//! The chains of one source form a tree of layers. A *run* is a path in that tree which ends where a kept checkpoint
//! ends, or where chains fork. No run may cross such a point, or a kept checkpoint would lose its state.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use zoneward_model::records::Checkpoint;
use zoneward_sectors::ids::{LayerId, SourceId};

/// Layers that can be written as one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub(super) struct LayerRun {
    pub source: SourceId,
    pub layers: Vec<LayerId>,
    /// Whether the run begins a chain.
    pub full: bool,
    /// If chains fork after the run and none ends with it: the further layers up to each nearest kept checkpoint.
    pub branches: Vec<Vec<LayerId>>,
}

impl LayerRun {
    pub fn has_any_of(&self, layers: &BTreeSet<LayerId>) -> bool {
        self.layers.iter().any(|layer| layers.contains(layer))
    }
}

#[derive(Debug, Default)]
pub(super) struct LayerRuns {
    pub runs: Vec<LayerRun>,
    /// The source of each chain, its layers, and the positions of its runs in `runs`.
    pub chains: Vec<(SourceId, Vec<LayerId>, Vec<usize>)>,
}

/// A node of the tree of layers of one source.
struct LayerNode {
    layer: LayerId,
    parent: Option<usize>,
    children: BTreeMap<LayerId, usize>,
    /// Whether a kept checkpoint ends at this layer.
    ends_chain: bool,
}

impl LayerNode {
    fn ends_run(&self) -> bool {
        self.ends_chain || self.children.len() > 1
    }
}

/// Joins chains into a tree. Returns its nodes, and the last node of each chain.
fn tree_of(chains: &BTreeSet<Vec<LayerId>>) -> (Vec<LayerNode>, Vec<usize>) {
    let mut nodes: Vec<LayerNode> = Vec::new();
    let mut roots: BTreeMap<LayerId, usize> = BTreeMap::new();
    let mut ends = Vec::new();
    for chain in chains {
        let mut parent: Option<usize> = None;
        for layer in chain {
            let next_free = nodes.len();
            let siblings = match parent {
                Some(at) => &mut nodes[at].children,
                None => &mut roots,
            };
            let at = *siblings.entry(*layer).or_insert(next_free);
            if at == next_free {
                nodes.push(LayerNode { layer: *layer, parent, children: BTreeMap::new(), ends_chain: false });
            }
            parent = Some(at);
        }
        if let Some(last) = parent {
            nodes[last].ends_chain = true;
            ends.push(last);
        }
    }
    (nodes, ends)
}

impl LayerRuns {
    pub fn of<'a>(checkpoints: impl Iterator<Item = &'a Checkpoint>) -> Self {
        let mut chains: BTreeMap<SourceId, BTreeSet<Vec<LayerId>>> = BTreeMap::new();
        for (source, chain) in checkpoints.flat_map(Checkpoint::chains) {
            let known = chains.entry(source).or_default();
            if !known.contains(chain) {
                known.insert(chain.clone());
            }
        }
        Self::of_sources(chains)
    }

    /// The runs of some of the chains of another value.
    pub fn of_chains<'a>(chains: impl Iterator<Item = &'a (SourceId, Vec<LayerId>, Vec<usize>)>) -> Self {
        let mut by_source: BTreeMap<SourceId, BTreeSet<Vec<LayerId>>> = BTreeMap::new();
        for (source, chain, _) in chains {
            by_source.entry(*source).or_default().insert(chain.clone());
        }
        Self::of_sources(by_source)
    }

    fn of_sources(chains: BTreeMap<SourceId, BTreeSet<Vec<LayerId>>>) -> Self {
        let mut out = Self::default();
        for (source, chains) in chains {
            out.add(source, chains);
        }
        out
    }

    fn add(&mut self, source: SourceId, chains: BTreeSet<Vec<LayerId>>) {
        let (nodes, ends) = tree_of(&chains);
        // The position in `self.runs` of the run that ends at a node.
        let mut run_ending_at: HashMap<usize, usize> = HashMap::new();
        for (end_at, end) in nodes.iter().enumerate().filter(|(_, node)| node.ends_run()) {
            let mut layers = vec![end.layer];
            let mut up = end.parent;
            while let Some(at) = up
                && !nodes[at].ends_run()
            {
                layers.push(nodes[at].layer);
                up = nodes[at].parent;
            }
            layers.reverse();
            run_ending_at.insert(end_at, self.runs.len());
            self.runs.push(LayerRun { source, layers, full: up.is_none(), branches: Vec::new() });
        }
        // Each fork between two kept checkpoints learns the layers that lead from it to the later one.
        for end in nodes.iter().filter(|node| node.ends_chain) {
            let mut branch = vec![end.layer];
            let mut up = end.parent;
            while let Some(at) = up
                && !nodes[at].ends_chain
            {
                if let Some(fork) = run_ending_at.get(&at) {
                    self.runs[*fork].branches.push(branch.clone());
                }
                branch.insert(0, nodes[at].layer);
                up = nodes[at].parent;
            }
        }
        for (chain, end) in chains.into_iter().zip(ends) {
            let mut path = Vec::new();
            let mut up = Some(end);
            while let Some(at) = up {
                if let Some(run) = run_ending_at.get(&at) {
                    path.push(*run);
                }
                up = nodes[at].parent;
            }
            path.reverse();
            self.chains.push((source, chain, path));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn l(n: u8) -> LayerId {
        LayerId([n; 16])
    }

    fn runs(chains: &[&[u8]]) -> LayerRuns {
        let mut out = LayerRuns::default();
        let chains = chains.iter().map(|c| c.iter().map(|n| l(*n)).collect()).collect();
        out.add(SourceId([1; 16]), chains);
        out
    }

    /// Runs with whether they begin a chain, and each chain's path.
    type Shown = (Vec<(Vec<u8>, bool)>, Vec<Vec<usize>>);

    fn shown(r: &LayerRuns) -> Shown {
        let n = |l: &LayerId| l.0[0];
        let runs = r.runs.iter().map(|r| (r.layers.iter().map(n).collect(), r.full)).collect();
        (runs, r.chains.iter().map(|(_, _, path)| path.clone()).collect())
    }

    #[test]
    fn only_a_fork_that_no_checkpoint_ends_at_has_branches() {
        let r = runs(&[&[1, 2], &[1, 2, 7], &[1, 2, 8], &[1, 3, 4], &[1, 3, 5, 6]]);
        let forks = Vec::from_iter(r.runs.iter().filter(|run| !run.branches.is_empty()));
        assert_eq!(forks.len(), 2);
        assert_eq!(forks[0].branches, [vec![l(2)], vec![l(3), l(4)], vec![l(3), l(5), l(6)]]);
        assert_eq!(forks[1].branches, [vec![l(4)], vec![l(5), l(6)]]);
    }

    #[test]
    fn unused_layers_between_two_used_ones_form_one_run() {
        let r = runs(&[&[1, 2, 3, 4, 5]]);
        assert_eq!(shown(&r), (vec![(vec![1, 2, 3, 4, 5], true)], vec![vec![0]]));
        let r = runs(&[&[1, 2, 3], &[1, 2, 3, 4, 5]]);
        assert_eq!(shown(&r), (vec![(vec![1, 2, 3], true), (vec![4, 5], false)], vec![vec![0], vec![0, 1]]));
        // Differential: the ways part where nobody looks.
        let r = runs(&[&[1, 2], &[1, 3, 4]]);
        let all = (vec![(vec![1], true), (vec![2], false), (vec![3, 4], false)], vec![vec![0, 1], vec![0, 2]]);
        assert_eq!(shown(&r), all);
        let r = runs(&[&[1], &[2, 3]]);
        assert_eq!(shown(&r), (vec![(vec![1], true), (vec![2, 3], true)], vec![vec![0], vec![1]]));
    }
}
