//! Where the blobs below a name go in a folder. The names come from a node, which may be hostile: none leads out of the folder.

use std::path::{Path, PathBuf};

use id_client::id_proto::NamedBlob;

/// A blob, and the file that it becomes.
#[derive(Debug)]
pub(super) struct Placed {
    pub(super) blob: NamedBlob,
    /// Below the target folder; never empty.
    pub(super) path: PathBuf,
}

/// Why a blob has no place.
pub(super) const NAMESAKE: &str = "a folder has the same name";

/// Which names can't be files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum System {
    Unix,
    Windows,
}

const HERE: System = if cfg!(windows) { System::Windows } else { System::Unix };

/// Gives each blob its place, and says of the others why they have none. `blobs` are in the order of their names, and these begin
/// with one of `prefixes`.
pub(super) fn place(blobs: Vec<NamedBlob>, prefixes: &[String]) -> (Vec<Placed>, Vec<String>) {
    let names: Vec<_> = blobs.iter().map(|blob| blob.name.clone()).collect();
    let is_folder = |name: &str| {
        let inside = format!("{name}/");
        let next = names.partition_point(|other| other.as_str() < inside.as_str());
        names.get(next).is_some_and(|other| other.as_str().starts_with(&inside))
    };
    let (mut placed, mut left_out) = (Vec::with_capacity(names.len()), Vec::new());
    for blob in blobs {
        let name = blob.name.as_str();
        let rest = prefixes.iter().find_map(|prefix| name.strip_prefix(prefix.as_str()));
        match path_below(rest.unwrap_or_default(), HERE) {
            Err(why) => left_out.push(format!("{name}: {why}")),
            Ok(_) if is_folder(name) => {
                left_out.push(format!("{name}: {NAMESAKE}"));
            }
            Ok(path) => placed.push(Placed { blob, path }),
        }
    }
    (placed, left_out)
}

fn path_below(name: &str, system: System) -> Result<PathBuf, &'static str> {
    let mut path = PathBuf::new();
    for part in name.split('/') {
        match part {
            "" => return Err("the name has an empty component"),
            "." | ".." => return Err("the name has a `.` or `..` component"),
            _ if system == System::Windows && !is_name_on_windows(part) => {
                return Err("invalid file name on Windows");
            }
            part => path.push(part),
        }
    }
    Ok(path)
}

/// Names that mean something else there: devices, drives, streams of a file. Origin: Microsoft's "Naming Files, Paths, and
/// Namespaces".
fn is_name_on_windows(part: &str) -> bool {
    const DEVICES: [&str; 6] = ["CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$"];
    const NUMBERED: [&str; 2] = ["COM", "LPT"];
    let stem = part.split('.').next().unwrap_or_default().trim_end().to_uppercase();
    let is_number = |rest: &str| {
        let mut digits = rest.chars();
        matches!((digits.next(), digits.next()), (Some('0'..='9' | '¹' | '²' | '³'), None))
    };
    !part.contains(['\\', ':', '<', '>', '"', '|', '?', '*'])
        && !part.ends_with(['.', ' '])
        && !DEVICES.contains(&stem.as_str())
        && !NUMBERED.iter().any(|device| stem.strip_prefix(device).is_some_and(is_number))
}

/// What is in the way of `path` below `root`: a folder that is none, or that leads elsewhere.
pub(super) fn obstacle(root: &Path, path: &Path) -> Option<String> {
    let folders = path.parent()?.iter().scan(root.to_owned(), |folder, part| {
        folder.push(part);
        Some(folder.clone())
    });
    for folder in folders {
        match folder.symlink_metadata() {
            Ok(found) if found.is_dir() => {}
            Ok(found) if found.is_symlink() => {
                return Some(format!("{} is a symbolic link", folder.display()));
            }
            Ok(_) => return Some(format!("{} is not a folder", folder.display())),
            // Nothing is below what isn't there.
            Err(_) => break,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use id_client::id_proto::{BlobHash, BlobName};
    use proptest::prelude::*;

    use super::*;

    fn blob(name: &str) -> NamedBlob {
        NamedBlob { name: BlobName::new(name).unwrap(), hash: BlobHash([7; 32]), size: 1 }
    }

    #[test]
    fn names_lead_nowhere_but_into_the_folder() {
        for name in ["..", "a/../../b", "/etc/passwd", "a//b", "a/", "", ".", "a/./b"] {
            for system in [System::Unix, System::Windows] {
                assert!(path_below(name, system).is_err(), "{name}");
            }
        }
        let windows = [
            "..\\a", "C:", "a:b", "C:\\a", "con", "NUL.txt", "a/com1", "LPT¹.x", "a.", "a ",
            "aux .b",
        ];
        for name in windows {
            assert!(path_below(name, System::Unix).is_ok(), "{name}");
            assert!(path_below(name, System::Windows).is_err(), "{name}");
        }
        for name in ["a/b.txt", "..a", "console", "com10", ".hidden", "b\u{fc}ro 1"] {
            assert_eq!(path_below(name, System::Windows).unwrap(), Path::new(name));
        }
    }

    proptest! {
        #[test]
        fn path_has_only_parts_that_are_names(name in "[./\\\\a:]{0,12}") {
            if let Ok(path) = path_below(&name, HERE) {
                let all_normal =
                    path.components().all(|it| matches!(it, std::path::Component::Normal(_)));
                prop_assert!(all_normal && path.components().count() > 0);
            }
        }
    }

    #[test]
    fn of_a_file_and_a_folder_with_one_name_the_file_is_said_to_be_left_out() {
        let names = ["p/a", "p/a-b", "p/a/b", "p/a/b/c", "p/d"];
        let (placed, left_out) = place(names.map(blob).into(), &["p/".to_owned()]);
        let paths: Vec<_> = placed.iter().map(|placed| placed.path.to_str().unwrap()).collect();
        assert_eq!(paths, ["a-b", "a/b/c", "d"]);
        assert!(left_out[0].starts_with("p/a: ") && left_out[1].starts_with("p/a/b: "));
    }

    #[cfg(unix)]
    #[test]
    fn link_to_elsewhere_is_in_the_way_and_so_is_a_file() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(home.path().join("a/b")).unwrap();
        std::os::unix::fs::symlink("/tmp", home.path().join("a/link")).unwrap();
        std::fs::write(home.path().join("file"), "").unwrap();
        let obstacle = |path: &str| obstacle(home.path(), Path::new(path));
        assert_eq!(obstacle("a/b/c"), None);
        assert_eq!(obstacle("new/b/c"), None);
        assert!(obstacle("a/link/b").unwrap().contains("link"));
        assert!(obstacle("file/b").unwrap().contains("not a folder"));
    }
}
