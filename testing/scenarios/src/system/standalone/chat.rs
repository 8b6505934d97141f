//! Four people chat.

use std::{path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use id_harness::{Program, Watchdog};

use super::start;

const NAMES: [&str; 4] = ["ash", "birch", "cedar", "dill"];

/// How long a line may take on its way, before it is said once more.
const MOMENT: Duration = Duration::from_millis(100);

/// Checks that four programs meet, exchange messages, and report a change, a leave and a crash.
pub(super) fn check(program: &Path) -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let watchdog = Watchdog::start(scratch.path())?;
    let mut ash = start(&watchdog, program, &[NAMES[0]])?;
    let invitation = ash.hear(&["others join by"])?;
    let ticket = invitation.split(' ').next_back().context("there is no ticket")?.to_owned();
    let join = |name: &&str| start(&watchdog, program, &[name, &ticket]);
    let others = NAMES[1..].iter().map(join).collect::<Result<Vec<_>>>()?;
    let [mut birch, cedar, mut dill] =
        <[Program; 3]>::try_from(others).ok().context("they are three")?;

    let people = [&ash, &birch, &cedar, &dill];
    for (i, person) in people.into_iter().enumerate() {
        for other in NAMES.iter().filter(|other| **other != NAMES[i]) {
            let heard = person.hear(&[&format!("* {other} ("), "is here"]);
            heard.with_context(|| in_the_words_of(people))?;
        }
    }
    // A neighbour in the table needs another moment to be one in the room, and what is said until then is lost.
    let mut n_said = 0;
    let has_heard = |person: &Program| person.hear_within(MOMENT, &["birch: hi"]).is_some();
    while ![&ash, &cedar, &dill].into_iter().all(has_heard) {
        ensure!(n_said < 100, "nobody hears birch");
        birch.write("hi all")?;
        n_said += 1;
    }
    ash.write("@cedar only you")?;
    cedar.hear(&["whispers: only you"])?;
    ash.write("/status away")?;
    birch.hear(&["* ash (", "is now away"])?;
    dill.kill();
    birch.hear(&["* dill (", "is lost"])?;
    ash.write("/leave")?;
    birch.hear(&["* ash (", "has left"])?;
    ensure!(ash.ended()?.success(), "the chat fails after its leave");
    println!("four programs chat, and tell a change, a goodbye and a loss apart");
    Ok(())
}

/// Who is missing may have said why.
fn in_the_words_of(people: [&Program; 4]) -> String {
    let said = |(name, person): (&str, &Program)| format!("{name} said {:#?}\n", person.said());
    NAMES.into_iter().zip(people).map(said).collect()
}
