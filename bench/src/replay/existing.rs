//! Finds the entries that existed before the logs began. It follows the steps in a model of the tree: an entry that a step
//! finds, and that no earlier step has made, must have been there.

use std::collections::{BTreeMap, HashMap};

use gfs_proto::id::EntryId;
use gfs_proto::pb::{self, FileKind};

use super::script::{Action, FileAction, Step, at_path};

/// The directory for entries that the logs know only by their ids.
const UNPLACED: &str = "/unplaced";
const ROOT: usize = 0;

/// An entry that the replay has to make first.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Existing {
    pub(super) path: String,
    /// Its further names.
    pub(super) links: Vec<String>,
    /// In the logged cluster; 0 if no reply has it.
    pub(super) id: u64,
    pub(super) kind: FileKind,
    pub(super) mode: Option<u32>,
    pub(super) target: String,
    pub(super) length: u64,
    /// The end of what is read. Only these bytes need to be written.
    pub(super) read_end: u64,
}

#[derive(Default)]
struct Node {
    entry: Existing,
    /// Whether a step has made it.
    is_new: bool,
    /// The directories and names that it had when the logs began.
    places: Vec<(usize, String)>,
    /// The node of which a snapshot has made it.
    original: Option<usize>,
    /// The names that are known at the present step; `None` for one that is known to be free.
    children: BTreeMap<String, Option<usize>>,
    /// The end of what steps have written. Lengths up to this say nothing about the first one.
    written_end: u64,
    is_mode_changed: bool,
}

struct Model {
    nodes: Vec<Node>,
    by_id: HashMap<u64, usize>,
}

/// Directories come before their entries.
pub(super) fn find_existing(steps: &[Step]) -> Vec<Existing> {
    let mut model =
        Model { nodes: vec![Node::default()], by_id: [(0, ROOT), (EntryId::ROOT.raw(), ROOT)].into() };
    for step in steps {
        model.follow(step);
    }
    let old = (1..model.nodes.len()).filter(|node| !model.nodes[*node].is_new);
    let mut existing: Vec<Existing> = old.map(|node| model.describe(node)).collect();
    existing.sort_by(|one, other| one.path.cmp(&other.path));
    existing
}

fn names(path: &str) -> Vec<&str> {
    path.split('/').filter(|name| !name.is_empty()).collect()
}

impl Model {
    /// `None` if the step names something that the model does not follow, such as a symbolic link.
    fn follow(&mut self, step: &Step) -> Option<()> {
        let itself = step.found.iter().find(|(path, _)| path.is_empty()).map(|(_, found)| found);
        match &step.action {
            Action::Look(look) if step.error == "NotFound" => self.note_free(look.at.as_ref()?),
            _ if !step.error.is_empty() => {}
            Action::Look(pb::LookRequest { at, .. })
            | Action::Usage(pb::UsageRequest { at, .. })
            | Action::ListExtended(pb::ListExtendedRequest { at, .. })
            | Action::SetExtended(pb::SetExtendedRequest { at, .. }) => {
                self.find(at.as_ref()?, "", itself)?;
            }
            Action::Change(change) => {
                let node = self.find(change.at.as_ref()?, "", itself)?;
                self.nodes[node].is_mode_changed = true;
            }
            Action::Browse(pb::BrowseRequest { at, .. }) | Action::Find(pb::FindRequest { at, .. }) => {
                let directory = self.find(at.as_ref()?, "", None)?;
                if matches!(step.action, Action::Browse(_)) {
                    self.nodes[directory].entry.kind = FileKind::Directory;
                }
                for (path, found) in &step.found {
                    self.find(at.as_ref()?, path, Some(found));
                }
            }
            // Making a directory with its parents succeeds if it exists.
            Action::Make(make) if make.parents && make.kind() == FileKind::Directory => {
                self.find(make.at.as_ref()?, "", itself)?;
            }
            Action::Make(pb::MakeRequest { at, .. })
            | Action::Publish(pb::PublishRequest { target: at, .. }) => {
                let node = self.add_new(None);
                self.learn(node, itself);
                self.set_name(at.as_ref()?, Some(node))?;
            }
            Action::Link(link) => {
                let node = self.find(link.at.as_ref()?, "", itself);
                self.set_name(link.target.as_ref()?, node)?;
            }
            Action::Remove(remove) => {
                let node = self.find(remove.at.as_ref()?, "", None)?;
                if remove.only_directory {
                    self.nodes[node].entry.kind = FileKind::Directory;
                }
                self.set_name(remove.at.as_ref()?, None)?;
            }
            Action::Move(rename) => {
                let node = self.find(rename.source.as_ref()?, "", itself);
                self.set_name(rename.source.as_ref()?, None);
                self.set_name(rename.target.as_ref()?, node)?;
            }
            Action::Snapshot(snapshot) => {
                let original = self.find(&at_path(&snapshot.source)?, "", None)?;
                let copy = self.add_copy(original);
                self.learn(copy, itself);
                self.set_name(&at_path(&snapshot.target)?, Some(copy))?;
            }
            Action::Undelete(undelete) => {
                let node = self.by_id.get(&undelete.id).copied().unwrap_or_else(|| self.add_new(None));
                self.set_name(&at_path(&undelete.target)?, Some(node))?;
            }
            Action::Expedite(_) => {}
            Action::OnFile(file, action) => self.follow_on_file(*file, *action),
        }
        Some(())
    }

    fn follow_on_file(&mut self, file: u64, action: FileAction) {
        let node = self.with_id(file);
        match action {
            FileAction::Write { offset, length } => {
                self.nodes[node].written_end = self.nodes[node].written_end.max(offset + length);
            }
            FileAction::Fill { .. } | FileAction::Truncate { .. } => self.nodes[node].written_end = u64::MAX,
            FileAction::Read { offset, length } => {
                self.learn_length(node, offset + length);
                let node = self.first_original(node);
                self.nodes[node].entry.read_end = self.nodes[node].entry.read_end.max(offset + length);
            }
            FileAction::Settle | FileAction::Hold | FileAction::Release => {}
        }
    }

    fn add(&mut self, node: Node) -> usize {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn add_new(&mut self, original: Option<usize>) -> usize {
        self.add(Node { is_new: true, original, ..Node::default() })
    }

    /// Copies a node with what is known below it.
    fn add_copy(&mut self, original: usize) -> usize {
        let first = self.add_new(Some(original));
        let mut waiting = vec![(original, first)];
        // Logs with gaps can make a circle in the model, so no more nodes are copied than there were.
        for _ in 0..first {
            let Some((original, copy)) = waiting.pop() else { break };
            self.nodes[copy].written_end = self.nodes[original].written_end;
            for (name, child) in self.nodes[original].children.clone() {
                let copied = child.map(|child| self.add_new(Some(child)));
                waiting.extend(child.zip(copied));
                self.nodes[copy].children.insert(name, copied);
            }
        }
        first
    }

    fn first_original(&self, node: usize) -> usize {
        std::iter::successors(Some(node), |node| self.nodes[*node].original).last().unwrap_or(node)
    }

    fn with_id(&mut self, id: u64) -> usize {
        self.by_id.get(&id).copied().unwrap_or_else(|| {
            let node = self.add(Node { entry: Existing { id, ..Existing::default() }, ..Node::default() });
            self.by_id.insert(id, node);
            node
        })
    }

    /// The node at a path below an address, which a step has found to exist.
    fn find(&mut self, at: &pb::Address, below: &str, found: Option<&pb::Attributes>) -> Option<usize> {
        let path = [names(&at.path), names(below)].concat();
        let mut node = self.with_id(at.base);
        for (depth, name) in path.iter().enumerate() {
            let known = found
                .filter(|_| depth + 1 == path.len())
                .and_then(|found| self.by_id.get(&found.id).copied());
            node = self.child(node, name, known)?;
        }
        if self.nodes[node].entry.kind == FileKind::Symlink && at.follow && below.is_empty() {
            node = self.with_id(found?.id);
        }
        self.learn(node, found);
        Some(node)
    }

    /// `known` is the node with the id that the step has found under this name.
    fn child(&mut self, directory: usize, name: &str, known: Option<usize>) -> Option<usize> {
        if self.nodes[directory].entry.kind == FileKind::Symlink {
            return None;
        }
        self.nodes[directory].entry.kind = FileKind::Directory;
        let Node { is_new, original, children, .. } = &self.nodes[directory];
        let child = match (children.get(name).copied(), *original) {
            (Some(Some(child)), _) => return Some(child),
            (None, Some(original)) => {
                let original = self.child(original, name, None)?;
                self.add_new(Some(original))
            }
            (None, None) if !is_new => {
                let child = known.unwrap_or_else(|| self.add(Node::default()));
                self.nodes[child].places.push((directory, name.to_owned()));
                child
            }
            (Some(None), _) | (None, None) => known.unwrap_or_else(|| self.add_new(None)),
        };
        self.nodes[directory].children.insert(name.to_owned(), Some(child));
        Some(child)
    }

    fn set_name(&mut self, at: &pb::Address, node: Option<usize>) -> Option<()> {
        let (parent, name) = at.path.rsplit_once('/')?;
        let directory =
            self.find(&pb::Address { base: at.base, path: parent.to_owned(), follow: false }, "", None)?;
        (self.nodes[directory].entry.kind != FileKind::Symlink).then_some(())?;
        self.nodes[directory].entry.kind = FileKind::Directory;
        self.nodes[directory].children.insert(name.to_owned(), node);
        Some(())
    }

    /// Notes that the last name of a path is free, if the directories before it are known.
    fn note_free(&mut self, at: &pb::Address) {
        let path = names(&at.path);
        let Some((name, parents)) = path.split_last() else { return };
        let base = self.by_id.get(&at.base).copied();
        if let Some(directory) = base.and_then(|base| {
            parents.iter().try_fold(base, |node, name| *self.nodes[node].children.get(*name)?)
        }) {
            self.nodes[directory].children.entry((*name).to_owned()).or_insert(None);
        }
    }

    fn learn(&mut self, node: usize, found: Option<&pb::Attributes>) {
        let Some(found) = found.filter(|_| node != ROOT) else { return };
        self.by_id.entry(found.id).or_insert(node);
        self.nodes[node].entry.id = found.id;
        let mode = Some(found.mode).filter(|mode| *mode > 0 && !self.nodes[node].is_mode_changed);
        for node in [node, self.first_original(node)] {
            let entry = &mut self.nodes[node].entry;
            (entry.kind, entry.mode, entry.target) =
                (found.kind(), entry.mode.or(mode), found.target.clone());
        }
        self.learn_length(node, found.length.unwrap_or_default());
    }

    fn learn_length(&mut self, node: usize, length: u64) {
        if length > self.nodes[node].written_end {
            let node = self.first_original(node);
            self.nodes[node].entry.length = self.nodes[node].entry.length.max(length);
        }
    }

    fn describe(&self, node: usize) -> Existing {
        let Node { entry, places, .. } = &self.nodes[node];
        let kind = if entry.kind == FileKind::Unspecified { FileKind::File } else { entry.kind };
        let further = places.iter().skip(1).filter(|_| kind == FileKind::File);
        let links =
            further.map(|(directory, name)| format!("{}/{name}", self.first_path(*directory))).collect();
        Existing { path: self.first_path(node), links, kind, ..entry.clone() }
    }

    fn first_path(&self, mut node: usize) -> String {
        let mut path = String::new();
        for _ in 0..gfs_proto::path::PATH_DEPTH_MAX {
            let Some((directory, name)) = self.nodes[node].places.first() else { break };
            (path, node) = (format!("/{name}{path}"), *directory);
        }
        if node == ROOT { path } else { format!("{UNPLACED}/e{}{path}", self.nodes[node].entry.id) }
    }
}
