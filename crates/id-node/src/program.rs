//! The `id-node` program: runs a node until a signal stops it.

use std::{io::Write, panic::resume_unwind, process::ExitCode, sync::Arc, thread, time::Duration};

use anyhow::{Context, Result};
use futures::future::OptionFuture;
use id_discovery::{
    DataDir, Hubs, SecretSettings,
    daemon::{
        endpoint::{self, EndpointOptions},
        enrolment::Sponsor,
    },
};
use id_settings::{Change, Enrolment, LogFormat};
use iroh::Endpoint;
use tokio::{net::TcpListener, task::spawn_blocking, time::timeout};

use crate::{
    DaemonOptions, Node, NodeConfig,
    cli::{
        self, Args, Command, Config, Given, Settings,
        enrolment::Plan,
        listeners::Listening,
        logging::{self, Logger},
        reload::Reloader,
        runtime_files::RuntimeFiles,
        service_manager,
        show::Report,
        signals::{Request, Signals},
    },
    http::HttpServer,
    services::Services,
};

/// Timeout for the final close of the endpoint. Origin: a user does not notice a delay this short.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(50);
/// Stack size of the thread that runs the node. Origin: the main thread has this size on Linux.
const STACK_SIZE: usize = 8 << 20;

/// Runs the program with the arguments of this process.
pub fn main() -> ExitCode {
    cli::heap::share_among_threads();
    #[cfg(windows)]
    if let Some(outcome) = cli::windows_service::main(start) {
        return exit_code(LogFormat::Text, outcome);
    }
    let given = Given::read();
    if let Some(warning) = cli::target::mismatch(&given) {
        logging::set_note_format(cli::enrolment::log_format(&given));
        logging::note(&format!("warning: {warning}"));
    }
    if let Some(command) = given.enrolment().cloned() {
        return enrol(&command, given);
    }
    if let Some(change) = given.change() {
        return change_settings(change, &given);
    }
    match &given.args.command {
        None => start(&given),
        Some(Command::Config(Config::Show(how))) => show(&given, how.json),
        Some(Command::Completions { shell }) => {
            exit_code(LogFormat::Text, cli::generated::completions(Args::command_line(), *shell))
        }
        Some(Command::Man { dir }) => {
            exit_code(LogFormat::Text, cli::generated::man(Args::for_help(), dir))
        }
    }
}

/// Prepares the data directory for a private network, and then runs the node.
fn enrol(command: &Enrolment, mut given: Given) -> ExitCode {
    #[cfg(unix)]
    cli::signals::exit_on_stop_until_handled();
    let log_format = cli::enrolment::log_format(&given);
    logging::set_note_format(log_format);
    if !matches!(command, Enrolment::Leave(_)) {
        Settings::data_dir_of(&given).inspect(|dir| cli::owner::adopt(dir));
    }
    let plan = Plan::new(command, &mut given);
    let pending = cli::enrolment::mark_pending(command, &given, plan.as_ref().err());
    let plan = match plan.map_err(cli::hints::with_hint) {
        Ok(plan) => plan,
        Err(error) => {
            logging::print_error(log_format, &error);
            return ExitCode::from(cli::EXIT_USAGE);
        }
    };
    match pending.and_then(|()| plan.perform()).map_err(cli::hints::with_hint) {
        Ok(contacts) if command.starts() => {
            with_settings(Settings::new(&given), &given, |settings| {
                let mut settings = settings.clone();
                settings.bootstrap.extend(contacts.peers);
                run_after(&settings, contacts.sponsor)
                    .inspect_err(|_| cli::enrolment::report_failure(&given))
            })
        }
        outcome => exit_code(log_format, outcome.map(drop)),
    }
}

fn change_settings(change: &Change, given: &Given) -> ExitCode {
    let log_format = given.args.options.log_format.unwrap_or_default();
    logging::set_note_format(log_format);
    match cli::change::Plan::new(change, given) {
        Ok(plan) => exit_code(log_format, plan.perform()),
        Err(error) => {
            logging::print_error(log_format, &error);
            ExitCode::from(cli::EXIT_USAGE)
        }
    }
}

/// Runs the node in the network that its settings or its data directory name.
fn start(given: &Given) -> ExitCode {
    let settings = Settings::new(given).and_then(|it| it.check_public_on_purpose().map(|()| it));
    with_settings(settings, given, |settings| run_after(settings, None))
}

fn with_settings(
    settings: Result<Settings>,
    given: &Given,
    work: impl FnOnce(&Settings) -> Result<()>,
) -> ExitCode {
    let settings = match settings.map_err(cli::hints::with_hint) {
        Ok(settings) => settings,
        Err(error) => {
            // The settings failed to load, so use the log format from the flags or variables.
            logging::print_error(given.args.options.log_format.unwrap_or_default(), &error);
            return ExitCode::from(cli::EXIT_USAGE);
        }
    };
    exit_code(settings.log_format, work(&settings))
}

fn exit_code(log_format: LogFormat, outcome: Result<()>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            logging::print_error(log_format, &error);
            ExitCode::from(cli::EXIT_FAILURE)
        }
    }
}

/// Prints the settings. Without any option, they are those of this machine's node.
fn show(given: &Given, json: bool) -> ExitCode {
    let print = |report: Report| {
        let text = if json { report.to_json() } else { report.to_toml() };
        std::io::stdout().write_all(text.as_bytes()).context("can't print the settings")
    };
    let of_machine = Report::is_of_machine(given).then(|| cli::target::for_config(given));
    let (of_machine, doubt) = match of_machine.transpose() {
        Ok(given) => (given, None),
        Err(error) => (None, Some(format!("these may not be the node's settings: {error}"))),
    };
    doubt.iter().for_each(|it| logging::note(&format!("warning: {it}")));
    let Some((report, fault)) = of_machine.as_ref().and_then(Report::running) else {
        let given = of_machine.as_ref().unwrap_or(given);
        return with_settings(Settings::new(given), given, |it| {
            let refusal = it.check_public_on_purpose().err();
            let refusal = refusal.map(|why| format!("the node would not start: {why}"));
            print(Report::new(it).with_warning(doubt).with_warning(refusal))
        });
    };
    match (print(report), fault) {
        (Ok(()), Some(fault)) => {
            logging::print_error(LogFormat::Text, &fault);
            ExitCode::from(cli::EXIT_USAGE)
        }
        (printed, _) => exit_code(LogFormat::Text, printed),
    }
}

/// Runs the node. `sponsor` is the member that has just admitted it, if any.
fn run_after(settings: &Settings, sponsor: Option<Sponsor>) -> Result<()> {
    let logger = Logger::install(settings.log_format, settings.log_level);
    cli::heap::keep_transfer_buffers();
    logging::set_note_format(settings.log_format);
    settings.data_dir.as_deref().inspect(|dir| cli::owner::adopt(dir));
    // The main thread's stack is too small for all tasks on Windows.
    let thread = thread::Builder::new().stack_size(STACK_SIZE);
    thread::scope(|scope| {
        let running = thread.spawn_scoped(scope, || run_tasks(settings, sponsor, &logger));
        running.context("can't start the runtime")?.join().unwrap_or_else(|it| resume_unwind(it))
    })
}

/// Runs the node on this thread, unless `TOKIO_WORKER_THREADS` requests worker threads. Waking a
/// second thread costs more than running most of a node's tasks.
fn run_tasks(settings: &Settings, sponsor: Option<Sponsor>, logger: &Logger) -> Result<()> {
    let mut builder = match std::env::var_os("TOKIO_WORKER_THREADS") {
        Some(_) => tokio::runtime::Builder::new_multi_thread(),
        None => tokio::runtime::Builder::new_current_thread(),
    };
    let runtime = builder.enable_all().build().context("can't start the runtime")?;
    let outcome = runtime.block_on(run_node(settings, sponsor, logger));
    // A system DNS lookup cannot be cancelled, and may take 30 s.
    runtime.shutdown_background();
    outcome.map_err(|error| cli::hints::with_origin(error, &settings.layers))
}

async fn run_node(settings: &Settings, sponsor: Option<Sponsor>, logger: &Logger) -> Result<()> {
    // Installed first, so that no signal can end the process without a goodbye.
    let signals = Signals::listen()?;
    let data_dir = settings.data_dir.as_deref().map(DataDir::open).transpose()?.map(Arc::new);
    let secret_key = data_dir.as_ref().map(|dir| dir.identity()).transpose()?;
    let relay_token = endpoint::configured_token()?;
    let entered = data_dir.as_deref().map(|dir| cli::network::enter(settings, dir)).transpose()?;
    if let Some(new) = entered.as_ref().filter(|it| it.log_level != settings.log_level) {
        logger.set_level(new.log_level)?;
    }
    let settings = entered.as_ref().unwrap_or(settings);
    cli::warnings::warn_if_open(&settings.network);
    cli::warnings::warn_of_misplaced(&settings.tags());
    cli::warnings::warn_of_ignored(settings);
    let secrets = settings.secrets(settings.network.clone())?;
    if let Some(dir) = &data_dir {
        dir.save_relay_token(relay_token.as_deref())?;
    }
    let options = EndpointOptions {
        secret_key,
        bind: settings.bind,
        // Reuse the port of the previous run, because peers will dial it.
        preferred_port: data_dir.as_ref().and_then(|dir| dir.last_port()),
        relay: settings.relay.clone(),
    };
    let listener = cli::listeners::listen_http(settings.http, data_dir.as_deref()).await?;
    #[cfg(feature = "dht")]
    let _dht_server = cli::dht_server::start(settings).await.context("--dht-server")?;
    let hubs = settings.uses_hubs().then(Hubs::default);
    let endpoint = cli::listeners::bind_endpoint(settings, options, hubs).await?;

    let stopped =
        serve(endpoint.clone(), listener, (settings, secrets, sponsor), logger, data_dir, signals)
            .await;
    // A graceful shutdown has already waited for peers, and a forced one must not wait.
    let _ = timeout(CLOSE_TIMEOUT, endpoint.close()).await;
    if !endpoint.is_closed() {
        // The process is exiting, and dropping an open endpoint would log an error.
        std::mem::forget(endpoint);
    }
    stopped.map(|_| ())
}

/// The way a node was stopped.
enum Stopped {
    /// After a goodbye to its peers.
    Gracefully,
    /// By a second signal.
    AtOnce,
}

async fn serve(
    endpoint: Endpoint,
    listener: Option<TcpListener>,
    (settings, secrets, sponsor): (&Settings, SecretSettings, Option<Sponsor>),
    logger: &Logger,
    data_dir: Option<Arc<DataDir>>,
    signals: Signals,
) -> Result<Stopped> {
    let mut config = NodeConfig {
        #[cfg(feature = "blobs")]
        blobs: settings.blobs.then(|| cli::blob_store(data_dir.as_deref())),
        data_dir: data_dir.clone(),
        ..settings.node_config()
    };
    config.membership.access = settings.access_with_keys(data_dir.as_deref())?;
    let http = listener.as_ref().and_then(|listener| listener.local_addr().ok());
    let (relay, relay_error) = match cli::listeners::listen_relay(settings, &endpoint) {
        Ok(relay) => (relay, None),
        Err(error) => (None, Some(error)),
    };
    let dns = cli::listeners::listen_dns(settings).await?;
    let listening = Listening { http, is_hub: relay.is_some() };
    let services = cli::listeners::announced(settings, listening);
    let settings = &cli::enrolment::save_at_start(settings)?;
    let options = DaemonOptions { services, relay, secrets: Some(secrets) };
    let (node, services) = Node::spawn_daemon(endpoint, config, options).await?;
    sponsor.inspect(|sponsor| node.report_sponsor(*sponsor));
    relay_error.inspect(|error| node.report_relay_error(error));
    let _dns = dns.map(|sockets| services.serve_dns(sockets));
    cli::warnings::warn_if_weak(node.discovery().network());
    cli::warnings::warn_if_lan_only(settings);
    cli::warnings::warn_of_ignored_name(settings, &node);
    let http = listener.map(|listener| node.serve_http(listener, settings.http_host.clone()));
    let http = http.transpose().context("--http")?;
    let Some(dir) = data_dir else {
        return serve_until_stopped(
            node,
            services,
            (http, listening),
            settings,
            logger,
            None,
            signals,
        )
        .await;
    };
    save_port(&node, dir.clone()).await;
    let stopped = serve_until_stopped(
        node,
        services,
        (http, listening),
        settings,
        logger,
        Some(&dir),
        signals,
    )
    .await;
    dir.remove_runtime_file()?;
    stopped
}

async fn serve_until_stopped(
    node: Node,
    services: Services,
    (http, listening): (Option<HttpServer>, Listening),
    settings: &Settings,
    logger: &Logger,
    dir: Option<&Arc<DataDir>>,
    mut signals: Signals,
) -> Result<Stopped> {
    let http_addr = http.as_ref().map(HttpServer::addr);
    let _beacon = node
        .discovery()
        .network()
        .is_private()
        .then(|| id_discovery::daemon::beacon::Beacon::new(node.id()));
    let announce = async {
        let files = dir.map(|dir| RuntimeFiles::create(dir, &node, http_addr, settings));
        let files = OptionFuture::from(files).await.transpose()?;
        cli::startup::print(&node, http.as_ref(), settings).await.map(|()| files)
    };
    let mut files = match announce.await {
        Ok(files) => files,
        Err(error) => {
            node.shutdown_quickly().await;
            return Err(error);
        }
    };
    tracing::info!(event = "started", version = id_settings::VERSION, "node started");
    service_manager::ready();
    let memory =
        node.discovery().supervisor().spawn_restarting("heap", cli::heap::trim_periodically);
    let update_files = OptionFuture::from(files.as_mut().map(|it| it.keep_current(&node)));
    let follow_networks = async {
        let mut changes = node.discovery().watch_networks();
        let replaced_by = || {
            node.discovery()
                .is_secret_replaced()
                .then(|| node.discovery().networks().first().map(|it| it.tag()))
        };
        let mut last = replaced_by();
        while changes.next().await.is_some() {
            let new = replaced_by();
            if new.is_some() && new != std::mem::replace(&mut last, new) {
                cli::warnings::warn_of_replaced_secret(settings);
            }
        }
    };
    let reloader = Reloader::new(&node, &services, dir, logger, listening, settings.clone());
    let reloads = reloader.watch();
    tokio::select! {
        _ = node.discovery().failed() => {}
        () = follow_networks => {}
        () = cli::enrolment::follow_file(settings.layers.given(), &node) => {}
        () = cli::peer_log::run(&node), if node.discovery().network().is_private() => {}
        () = services.follow_tags(async |tags| node.discovery().set_tags(tags).await) => {}
        Some(()) = update_files => {}
        () = handle_signals(&mut signals, reloader) => {}
        never = service_manager::watch(&node, reloads) => never,
    }
    let supervisor = node.discovery().supervisor().clone();
    service_manager::stopping();
    memory.abort();
    let shutdown = async {
        let http = async {
            if let Some(http) = http {
                http.shutdown().await
            }
        };
        tokio::join!(http, node.shutdown_quickly());
    };
    tokio::select! {
        () = shutdown => supervisor.failure().map_or(Ok(Stopped::Gracefully), |it| Err(it.into())),
        () = signals.stop() => {
            tracing::warn!("second stop signal: exiting without a goodbye");
            logger.hurry();
            Ok(Stopped::AtOnce)
        }
    }
}

/// Reloads on each SIGHUP, and returns on a stop signal.
async fn handle_signals(signals: &mut Signals, mut reloader: Reloader<'_>) {
    // `config set` cannot signal a node that is still starting, so apply any change that it saved
    // during the start.
    let catch_up = async {
        if reloader.is_outdated().await {
            reloader.reload().await;
        }
    };
    tokio::select! {
        () = catch_up => {}
        () = signals.stop() => return,
    }
    while signals.next().await == Request::Reload {
        service_manager::reloading();
        tokio::select! {
            () = reloader.reload() => service_manager::ready(),
            () = signals.stop() => return,
        }
    }
}

async fn save_port(node: &Node, dir: Arc<DataDir>) {
    let port = node.endpoint().bound_sockets().first().map(|addr| addr.port());
    let save = move || port.filter(|it| Some(*it) != dir.last_port()).map(|it| dir.save_port(it));
    if let Ok(Some(Err(error))) = spawn_blocking(save).await {
        tracing::warn!(%error, "can't save the UDP port: it will change at the next start");
    }
}
