//! The tag that names a node's services without a health check, as in `id.unchecked=smtp ssh`.
//!
//! Such a service is announced as up, so a reader that ignores this tag still uses it.

use super::ServiceName;

/// The key of the tag.
pub const TAG: &str = "id.unchecked";

/// Returns the value of the tag, or `None` if there are no `services`.
pub fn value<'a>(services: impl IntoIterator<Item = &'a ServiceName>) -> Option<String> {
    let names: Vec<_> = services.into_iter().map(|it| it.0.as_str()).collect();
    (!names.is_empty()).then(|| names.join(" "))
}

/// Returns whether a node announces `service` as unchecked, using `tag` to look up its tags.
pub fn contains<'a>(service: &ServiceName, tag: impl FnOnce(&str) -> Option<&'a str>) -> bool {
    tag(TAG).is_some_and(|names| names.split(' ').any(|it| it == service.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_names_match() {
        let [smtp, ssh, sh] = ["smtp", "ssh", "sh"].map(|it| it.parse().unwrap());
        let names = value([&smtp, &ssh]);
        assert_eq!((names.as_deref(), value([])), (Some("smtp ssh"), None));
        let found = [&smtp, &ssh, &sh].map(|it| contains(it, |_| names.as_deref()));
        assert_eq!(found, [true, true, false]);
        assert!(!contains(&ssh, |_| None));
    }
}
