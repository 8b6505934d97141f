//! Runs the cells of a scenario side by side, each in a world of its own.

use std::{fmt::Display, sync::Mutex, thread};

use anyhow::{Context, Result, ensure};

use super::World;

/// The variable that selects cells: parts of their names, separated by commas.
const SELECTION: &str = "LAB_CELLS";
/// The most worlds at a time. Origin: with three mostly idle nodes each, they fit two cores.
const MAX_WORLDS: usize = 12;

impl World {
    /// Plays each selected cell in a new world of `n_hosts`, and returns the results in the order
    /// of `cells`. The files of a cell are in a directory with its name.
    ///
    /// Only one cell at a time runs `set_up`. That spreads the load, and lets a busy machine start
    /// its cells more slowly instead of starving those that measure a time.
    pub(crate) fn play_cells<C: Copy + Display + Send, T: Send>(
        &self,
        cells: &[C],
        n_hosts: usize,
        set_up: impl Fn(&mut World, C) -> Result<()> + Sync,
        play: impl Fn(&mut World, C) -> Result<T> + Sync,
    ) -> Result<Vec<(C, Result<T>)>> {
        let selection = std::env::var(SELECTION).unwrap_or_default();
        let is_selected = |cell: &C| selection.split(',').any(|it| cell.to_string().contains(it));
        let cells: Vec<C> = cells.iter().copied().filter(is_selected).collect();
        ensure!(!cells.is_empty(), "{SELECTION}={selection} selects no cell");
        let queue = Mutex::new(cells.into_iter().enumerate());
        let work = || {
            let mut results = Vec::new();
            while let Ok(mut turn) = queue.lock()
                && let Some((index, cell)) = turn.next()
            {
                let world = self.enter_new(&cell.to_string(), n_hosts).and_then(|mut world| {
                    set_up(&mut world, cell).context("in the set-up")?;
                    Ok(world)
                });
                drop(turn);
                results.push((index, cell, world.and_then(|mut it| play(&mut it, cell))));
            }
            results
        };
        let results = thread::scope(|scope| {
            let workers: Vec<_> = (0..MAX_WORLDS).map(|_| scope.spawn(work)).collect();
            workers.into_iter().map(|it| it.join().ok()).collect::<Option<Vec<_>>>()
        });
        let mut results: Vec<_> =
            results.context("a cell has panicked")?.into_iter().flatten().collect();
        results.sort_by_key(|it| it.0);
        Ok(results.into_iter().map(|(_, cell, result)| (cell, result)).collect())
    }

    /// Moves this thread into a new network namespace, and builds a world there. Only this thread,
    /// and those that it starts, can use that world.
    fn enter_new(&self, name: &str, n_hosts: usize) -> Result<Self> {
        #[cfg(target_os = "linux")]
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET)?;
        let hosts = self.files.with_file_name(name);
        Self::in_dirs(self.tools.clone(), &hosts, self.files.join(name), n_hosts)
    }
}
