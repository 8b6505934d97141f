//! The parts of a value that can change separately, and what a change of a layer has removed.

use std::collections::BTreeMap;

use id_discovery::daemon::text::{seen, without_tickets};
use id_proto::Network;

use super::table::{Options, SETTINGS, Setting};

/// An entry of a list, a tag, a service, or the whole value of any other setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Item {
    /// Identifies the item within its setting. Empty for a single value.
    pub(super) name: String,
    pub(super) text: String,
}

impl Item {
    /// Returns the item among `items` that has the same name.
    pub(super) fn namesake<'a>(&self, items: &'a [Self]) -> Option<&'a Self> {
        items.iter().find(|it| it.name == self.name)
    }

    /// Adds the item to `items`, in place of one with the same name.
    pub(super) fn put_into(self, items: &mut Vec<Self>) {
        match items.iter_mut().find(|it| it.name == self.name) {
            Some(old) => *old = self,
            None => items.push(self),
        }
    }
}

/// How the value of a setting divides into items.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Single,
    /// Entries that are their own names.
    List,
    /// Named entries, each with a value.
    Map,
}

impl Setting {
    /// Returns whether `items` has `item`. The entries of a list may be spelt differently.
    pub(super) fn is_among(&self, item: &Item, items: &[Item]) -> bool {
        item.namesake(items).is_some_and(|it| self.shape == Shape::List || it == item)
    }

    /// Returns the items of `old` that `new` lacks, or has with another value.
    pub(super) fn lost(&self, old: &Options, new: &Options) -> Vec<Item> {
        let (old, new) = (self.valid_items(old), self.valid_items(new));
        let texts: BTreeMap<_, _> = new.iter().map(|it| (&it.name, &it.text)).collect();
        let is_kept = |it: &Item| {
            texts.get(&it.name).is_some_and(|text| self.shape == Shape::List || **text == it.text)
        };
        old.into_iter().filter(|it| !is_kept(it)).collect()
    }

    /// Returns whether both layers have the same items, in any order.
    pub(super) fn is_same(&self, one: &Options, other: &Options) -> bool {
        (self.is_set)(one) == (self.is_set)(other)
            && self.lost(one, other).is_empty()
            && self.lost(other, one).is_empty()
    }

    /// Returns the items, or a placeholder for a value that cannot be divided.
    pub(super) fn valid_items(&self, layer: &Options) -> Vec<Item> {
        let invalid = || Item { name: String::new(), text: "an invalid value".to_owned() };
        (self.items)(layer).unwrap_or_else(|_| vec![invalid()])
    }

    /// Formats items for a message, without secrets. A tag may contain that of `network`.
    pub(super) fn describe(&self, items: &[Item], network: Option<&Network>) -> String {
        let secret = network.filter(|it| it.is_private()).map(|it| seen(&it.invitation().secret));
        let describe = |item: &Item| match item.text.split_once('=') {
            Some((key, value)) if secret == Some(seen(value)) => format!("{key}=…"),
            _ => without_tickets(&(self.redact)(item)),
        };
        let separator = if self.shape == Shape::Map { "; " } else { ", " };
        let text = items.iter().map(describe).collect::<Vec<_>>().join(separator);
        text.replace(char::is_control, " ")
    }
}

/// Returns a sentence for each value of `old` that `new` has removed or replaced.
pub(super) fn losses(old: &Options, new: &Options, network: Option<&Network>) -> Vec<String> {
    let mut sentences = Vec::new();
    for setting in SETTINGS {
        let (key, current) = (setting.name(), setting.valid_items(new));
        let describe = |items: &[Item]| setting.describe(items, network);
        let mut removed = Vec::new();
        for lost in setting.lost(old, new) {
            match lost.namesake(&current).cloned() {
                Some(successor) => {
                    let (lost, successor) = (describe(&[lost]), describe(&[successor]));
                    sentences.push(format!("{key}: replaced {lost} by {successor}"));
                }
                None => removed.push(lost),
            }
        }
        if !removed.is_empty() {
            sentences.push(format!("{key}: removed {}", describe(&removed)));
        }
    }
    sentences
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::parse;

    fn lost(old: &str, new: &str) -> Vec<String> {
        let network = Network::derive("office", "hunter2").unwrap();
        losses(&parse(old).unwrap().layer, &parse(new).unwrap().layer, Some(&network))
    }

    #[test]
    fn losses_name_old_values() {
        let old = "tag = 'a=1,b=2'\nhttp-host = 'x,Y'\nname = 'n'\nservice = 'ssh=22,allow=ash'";
        let new = "tag = 'a=3,c=4'\nhttp-host = 'y,z'\nservice = ['web=80', 'ssh=22']";
        let expected = [
            "name: removed n",
            "tag: replaced a=1 by a=3",
            "tag: removed b=2",
            "service: replaced ssh=22,allow=ash by ssh=22",
            "http-host: removed x",
        ];
        assert_eq!(lost(old, new), expected);
    }

    #[test]
    fn losses_omit_secrets() {
        let old = "topic-secret = 'hunter3'\ntag = 'key=hunter2,topic_secret=hunter4'\n\
                   service = 'web=80,check=/up?token=hunter5,allow=ash'";
        let text = lost(old, "").join("\n");
        assert!(!text.contains("hunter") && text.contains("web=80,check=/…,allow=ash"), "{text}");
    }
}
