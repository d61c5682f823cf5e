//! Removes nodes from a scenario file for the shrinker, with everything that refers to them: names
//! in lists, ranges such as `n1..n5`, and steps that have no node left. A *protected* line, one
//! marked `# keep`, must not change.

use toml_edit::{Array, Item};
use villein_core::internal::ranges;

use super::document::{Document, parts, remove, rename, replace};
use crate::scenario::expand;

/// Keys whose values are never nodes, even if a node has such a name.
const TEXTS: [&str; 16] = [
    "answers", "config", "delete", "disk", "end", "install", "keys", "kind", "label", "logs",
    "payload", "remove", "replies", "set", "start", "use",
];

/// The removal of some nodes.
pub(super) struct Removal<'a> {
    /// The names of all nodes, in the cluster's order.
    pub(super) all: &'a [String],
    pub(super) gone: &'a [String],
}

impl Removal<'_> {
    /// Removes the nodes. Returns `false` if a protected line, an expectation or a setting of
    /// another node needs one of them.
    pub(super) fn apply(&self, document: &mut Document) -> bool {
        let protected = document.protected();
        let mut words = protected.iter().flat_map(|line| line.split(['"', '\'']));
        if words.any(|word| self.named(word).iter().any(|name| self.gone.contains(name))) {
            return false;
        }
        self.recount(document);
        for section in ["node", "link", "uplink", "step", "expect"] {
            let Some(list) = document.root.get_mut(section) else {
                continue;
            };
            for index in (0..parts(list).len()).rev() {
                let Some(entry) = list.get_mut(index) else {
                    continue;
                };
                let is_left = self.prune(entry, &[section]);
                let has_nodes = entry.get("name").is_some();
                if !is_left && (section == "expect" || section == "node" && has_nodes) {
                    return false;
                }
                if !is_left {
                    remove(list, &index.to_string());
                }
            }
        }
        self.prune(&mut document.root["cluster"], &["cluster"])
    }

    /// Lowers `count`, or replaces it by a list if the numbers of the remaining nodes have gaps.
    fn recount(&self, document: &mut Document) {
        if document.get(&["cluster", "count"]).is_none() {
            // A range that defines nodes cannot have gaps either.
            if document.parts(&["cluster", "nodes"]).len() < self.all.len() {
                document.set(&["cluster"], "nodes", Array::from_iter(self.all));
            }
            return;
        }
        if self.all.ends_with(self.gone) {
            let count = self.all.len() - self.gone.len();
            document.set(&["cluster"], "count", count as i64);
        } else if let Some(cluster) = document.root["cluster"].as_table_like_mut() {
            rename(cluster, "count", "nodes");
            document.set(&["cluster"], "nodes", Array::from_iter(self.all));
        }
    }

    /// Returns the nodes that a name or a range selects.
    fn named(&self, word: &str) -> &[String] {
        let find = |name| self.all.iter().position(|node| node == name);
        let range = word.split_once("..").filter(|_| find(word).is_none());
        let (first, last) = range.unwrap_or((word, word));
        let ends = find(first).zip(find(last));
        ends.and_then(|(first, last)| self.all.get(first..=last))
            .unwrap_or_default()
    }

    /// Returns a word without the nodes. Returns `None` if it selects no others.
    fn word(&self, word: &str) -> Option<String> {
        let named = self.named(word);
        if named.is_empty() {
            return self.numbered(word);
        }
        let mut left = named.iter().filter(|name| !self.gone.contains(name));
        let first = left.next()?;
        let range = left.next_back().map(|last| format!("{first}..{last}"));
        Some(range.unwrap_or_else(|| first.clone()))
    }

    /// Same as [`Self::word`] for the other notations of a range. Any other word stays.
    fn numbered(&self, word: &str) -> Option<String> {
        let names = expand(word).unwrap_or_default();
        if !names.iter().any(|name| self.gone.contains(name)) {
            return Some(word.to_owned());
        }
        let left = names.iter().filter(|name| !self.gone.contains(name));
        let range = ranges::fold(left.map(String::as_bytes));
        String::from_utf8(range).ok().filter(|it| !it.is_empty())
    }

    /// Removes the nodes from the item below these keys. Returns `false` if it has lost its meaning.
    fn prune(&self, item: &mut Item, path: &[&str]) -> bool {
        let is_text = match path {
            [.., "nodes"] | ["node", "name"] | ["expect", "addresses", _] => false,
            ["expect" | "step", "tags"] => false,
            [.., "name" | "tags"] | [.., "sees" | "tags", _] | ["node", "key"] => true,
            _ => path.last().is_some_and(|key| TEXTS.contains(key)),
        };
        if is_text {
            return true;
        }
        if let Some(value) = item.as_value_mut()
            && let Some(old) = value.as_str()
        {
            let new = self.word(old);
            if let Some(new) = new.as_ref().filter(|new| *new != old) {
                replace(value, new.into());
            }
            return new.is_some();
        }
        let before = parts(item);
        let has_members = matches!(path, ["expect", .., "sees" | "addresses" | "tags"]);
        // A list of groups needs two of them.
        let least = 1 + usize::from(item.get(0).is_some_and(Item::is_array));
        let mut is_whole = true;
        for (index, part) in before.iter().enumerate().rev() {
            let is_left = match item.as_table_like_mut() {
                Some(table) => {
                    let path = [path, &[part]].concat();
                    let is_left = table.get_mut(part).is_some_and(|it| self.prune(it, &path));
                    let key = self.word(part);
                    if let Some(key) = key.as_ref().filter(|key| has_members && *key != part) {
                        rename(table, part, key);
                    }
                    is_whole &= is_left || has_members;
                    is_left && (key.is_some() || !has_members)
                }
                None => item.get_mut(index).is_some_and(|it| self.prune(it, path)),
            };
            if !is_left {
                remove(item, part);
            }
        }
        is_whole && parts(item).len() >= least.min(before.len())
    }
}
