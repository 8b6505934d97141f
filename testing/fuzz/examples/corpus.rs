//! Converts between the stored corpus and the single files that libFuzzer uses.

use std::{env, error::Error, fs, path::Path};

use id_fuzz::{Corpus, TARGETS};

const USAGE: &str = "usage: corpus list | unpack TARGET DIR | add TARGET FILE...";

fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = env::args().skip(1).collect();
    if args == ["list"] {
        TARGETS.iter().for_each(|target| println!("{} {}", target.name, target.max_len));
        return Ok(());
    }
    let [command, name, paths @ ..] = &args[..] else { return Err(USAGE.into()) };
    let target = TARGETS.iter().find(|target| target.name == name);
    let target = target.ok_or_else(|| format!("unknown target {name}"))?;
    let mut corpus = Corpus::load(target)?;
    match (command.as_str(), paths) {
        ("unpack", [dir]) => {
            fs::create_dir_all(dir)?;
            for (n, input) in corpus.inputs().enumerate() {
                fs::write(Path::new(dir).join(format!("stored-{n}")), input)?;
            }
        }
        ("add", files) => {
            for file in files {
                let input = fs::read(file)?;
                if corpus.inputs().all(|stored| *stored != input) {
                    corpus.found.push(input);
                }
            }
            corpus.save(target)?;
        }
        _ => return Err(USAGE.into()),
    }
    Ok(())
}
