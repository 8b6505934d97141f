//! The three-way merge by which `init` and `join` save their flags.
//!
//! As in `kubectl apply`, only the difference between this run's flags and the previous run's is
//! applied. A repeated command therefore keeps what `config set` or an editor has changed since.

use anyhow::{Context, Result};

use super::{
    items::Shape,
    table::{Options, SETTINGS, Setting},
};

/// Returns `saved` with the changes that lead from `previous` to `flags`.
pub(super) fn merge(previous: &Options, flags: &Options, saved: &Options) -> Result<Options> {
    let (mut changed, mut kept) = (Options::default(), saved.clone());
    for setting in SETTINGS.iter().filter(|it| !it.is_same(previous, flags)) {
        let value = merge_setting(setting, previous, flags, saved);
        (setting.copy)(&mut changed, &value.with_context(|| format!("--{}", setting.name()))?);
        (setting.copy)(&mut kept, &Options::default());
    }
    Ok(changed.or(&kept))
}

/// Returns a layer with the new value of a setting whose flag has changed.
fn merge_setting(
    setting: &Setting,
    previous: &Options,
    flags: &Options,
    saved: &Options,
) -> Result<Options> {
    let wanted = (setting.items)(flags)?;
    let clears_list = (setting.is_set)(flags) && wanted.is_empty();
    if setting.shape == Shape::Single || clears_list {
        return Ok(flags.clone());
    }
    let (before, mut items) = ((setting.items)(previous)?, (setting.items)(saved)?);
    items.retain(|it| it.namesake(&before).is_none() || it.namesake(&wanted).is_some());
    for new in wanted.iter().filter(|it| !setting.is_among(it, &before)) {
        let merged = match new.namesake(&items) {
            Some(current) => (setting.merge)(new.namesake(&before), new, current),
            None => new.clone(),
        };
        merged.put_into(&mut items);
    }
    // An empty `allow` would admit all nodes, although its flag is given.
    let would_open = setting.key == "allow" && items.is_empty() && (setting.is_set)(flags);
    if items == wanted || would_open {
        return Ok(flags.clone());
    }
    let mut layer = Options::default();
    (setting.set_items)(&mut layer, &items);
    Ok(layer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::parse;

    #[test]
    fn only_changed_flags_are_applied() {
        for [previous, flags, saved, expected] in [
            ["tag = 'a=1'", "tag = 'a=1'", "tag = 'a=2,b=2'", "tag = 'a=2,b=2'"],
            ["tag = 'a=1'", "tag = 'a=1'", "", ""],
            ["tag = 'a=1,c=1'", "tag = 'a=3'", "tag = 'a=2,b=2,c=1'", "tag = 'a=3,b=2'"],
            ["service = 'ssh=22'", "", "service = 'ssh=22,allow=a;web=80'", "service = 'web=80'"],
            ["service = 'db=1;web=2'", "service = 'db=1'", "service = 'web=2'", ""],
            ["allow = 'a,b'", "allow = 'a'", "allow = 'b'", "allow = 'a'"],
            ["deny = 'a'", "deny = ''", "deny = 'a,b'", "deny = ''"],
            ["", "no-relay = true", "relay = 'default'", "no-relay = true"],
            ["name = 'a'", "", "name = 'a'\nno-dht = true", "no-dht = true"],
        ] {
            let [previous, flags, saved, expected] =
                [previous, flags, saved, expected].map(|it| parse(it).unwrap().layer);
            let merged = merge(&previous, &flags, &saved).unwrap();
            assert!(
                SETTINGS.iter().all(|it| it.is_same(&merged, &expected)),
                "{:?}",
                merged.values()
            );
        }
    }

    /// A stored directory may have no record of the previous flags.
    #[test]
    fn changed_service_keeps_a_saved_restriction() {
        for [previous, flags, saved, expected] in [
            ["", "ssh=22", "ssh=22,allow=a", "ssh=22,allow=a"],
            [
                "ssh=22",
                "ssh=2222",
                "ssh=22,allow=a,forward=false",
                "ssh=2222,allow=a,forward=false",
            ],
            ["ssh=22", "ssh=22,allow=b", "ssh=22,allow=a", "ssh=22,allow=b"],
            ["ssh=22,allow=a", "ssh=22", "ssh=22,allow=a", "ssh=22"],
        ] {
            let [previous, flags, saved] = [previous, flags, saved]
                .map(|it| parse(&format!("service = '{it}'")).unwrap().layer);
            assert_eq!(merge(&previous, &flags, &saved).unwrap().values()["service"], expected);
        }
    }
}
