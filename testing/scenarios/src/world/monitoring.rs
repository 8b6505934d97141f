//! What programs and people beside a node read of it: its pages, its events, its targets.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result};
use id_harness::{forget_settings, project::capture};
use serde_json::Value;

use super::World;
use crate::network::addr;

/// Where Prometheus listens.
const PROMETHEUS: u16 = 9090;
/// Starts a program that says nothing when it is ready.
const READY: &str = "echo ready; exec \"$@\"";
/// Starts a program that says on stderr when it is ready.
const STDERR_TOO: &str = "exec \"$@\" 2>&1";

impl World {
    /// What the HTTP server of the node on `host` answers there.
    pub(crate) fn get(&self, host: usize, path: &str) -> Result<String> {
        self.get_from(host, &self.http_addr(host)?, path)
    }

    pub(crate) fn http_addr(&self, host: usize) -> Result<String> {
        let runtime = fs::read_to_string(self.data_dir(host).join("node.json"))?;
        let runtime: Value = serde_json::from_str(&runtime)?;
        Ok(runtime["http"].as_str().context("it serves no HTTP")?.to_owned())
    }

    /// Returns the logs of all programs, and the reports of `doctor`.
    pub(crate) fn all_logs(&self) -> Result<String> {
        let mut logs = String::new();
        for entry in fs::read_dir(&self.files)? {
            let path = entry?.path();
            if path.is_file() {
                logs += &String::from_utf8_lossy(&fs::read(path)?);
            }
        }
        Ok(logs)
    }

    fn get_from(&self, host: usize, server: &str, path: &str) -> Result<String> {
        capture(self.network.command(host, &self.tools.lab).args(["get", server, path]))
    }

    /// What `id-cli` with these arguments prints beside the node on `host`, and its exit code.
    pub(crate) fn cli(&self, host: usize, args: &[&str]) -> Result<(String, Option<i32>)> {
        let output = self.cli_command(host, args).output().context("can't run id-cli")?;
        Ok((String::from_utf8_lossy(&output.stdout).into_owned(), output.status.code()))
    }

    /// Has `id-cli watch --exec` note the events of the node on `host`, all of them from now on.
    pub(crate) fn start_watching(&mut self, host: usize) -> Result<()> {
        let note =
            format!("echo \"$(date +%s%3N) $ID_EVENT $ID_PEER\" >>{}", self.notes(host).display());
        let mut watch = self.network.command(host, "sh".as_ref());
        watch.args(["-c", STDERR_TOO, "sh"]).arg(&self.tools.cli).args(["watch", "--exec", &note]);
        watch.arg("--data-dir").arg(self.data_dir(host));
        forget_settings(&mut watch);
        self.help_by("watch", watch)
    }

    /// When it has noted an event, such as `lost n02`, if it has.
    pub(crate) fn noted(&self, host: usize, event: &str) -> Option<SystemTime> {
        let notes = fs::read_to_string(self.notes(host)).unwrap_or_default();
        let at = notes.lines().find_map(|line| line.strip_suffix(event)?.trim().parse().ok())?;
        Some(SystemTime::UNIX_EPOCH + Duration::from_millis(at))
    }

    fn notes(&self, host: usize) -> PathBuf {
        self.files.join(format!("events{host:02}"))
    }

    /// Starts a Prometheus on `host` that knows nothing but where the node there names its targets, at port `http`.
    pub(crate) fn start_prometheus(&mut self, host: usize, http: u16) -> Result<()> {
        let text = format!(
            "global: {{ scrape_interval: 1s, scrape_timeout: 1s }}\nscrape_configs:\n- job_name: id\n  http_sd_configs:\n  - {{ url: \"http://{}:{http}/targets\", refresh_interval: 1s }}\n  relabel_configs:\n  - {{ source_labels: [__meta_id_name], target_label: name }}\n",
            addr(host)
        );
        self.start_prometheus_with(host, &text)
    }

    /// Starts a Prometheus with this configuration on `host`.
    pub(crate) fn start_prometheus_with(&mut self, host: usize, text: &str) -> Result<()> {
        let (config, data) = (self.files.join("prometheus.yml"), self.files.join("prometheus"));
        fs::write(&config, text)?;
        let mut prometheus = self.network.command(host, "sh".as_ref());
        prometheus.args(["-c", READY, "sh", "prometheus"]);
        prometheus.arg(format!("--config.file={}", config.display()));
        prometheus.arg(format!("--storage.tsdb.path={}", data.display()));
        prometheus.arg(format!("--web.listen-address=127.0.0.1:{PROMETHEUS}"));
        self.help_by("prometheus", prometheus)
    }

    /// Returns the response of the Prometheus on `host`.
    pub(crate) fn query_prometheus(&self, host: usize, path: &str) -> Result<String> {
        self.get_from(host, &format!("127.0.0.1:{PROMETHEUS}"), path)
    }

    /// The names of the nodes that it finds up, or down.
    pub(crate) fn scraped(&self, host: usize, is_up: bool) -> Vec<String> {
        let query = format!("/api/v1/query?query=up%3D%3D{}", u8::from(is_up));
        let answer = self.query_prometheus(host, &query);
        let answer: Value =
            answer.ok().and_then(|it| serde_json::from_str(&it).ok()).unwrap_or_default();
        let series = answer["data"]["result"].as_array().cloned().unwrap_or_default();
        let name = |it: &Value| it["metric"]["name"].as_str().map(str::to_owned);
        let mut names: Vec<_> = series.iter().filter_map(name).collect();
        names.sort();
        names
    }
}
