//! Backends and clients on the lab's hosts, as threads of this process.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context, Result};
use id_harness::Program;

use crate::{catalog::PATIENCE, world::World};

pub(super) fn finish<T>(thread: JoinHandle<Result<T>>) -> Result<T> {
    thread.join().ok().context("a thread has panicked")?
}

pub(super) fn listen(world: &World, host: usize, port: u16) -> Result<TcpListener> {
    let ip = if crate::network::has_ipv6() { "::" } else { "0.0.0.0" };
    finish(world.network().thread(host, move || Ok(TcpListener::bind((ip, port))?)))
}

/// Connects to a loopback port of `host`.
pub(super) fn connect(world: &World, host: usize, port: u16) -> Result<TcpStream> {
    finish(world.network().thread(host, move || dial(port, PATIENCE)))
}

pub(super) fn dial(port: u16, timeout: Duration) -> Result<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(timeout))?;
    Ok(stream)
}

pub(super) fn accept(listener: &TcpListener) -> Result<TcpStream> {
    let (stream, _) = listener.accept()?;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(stream)
}

/// Handles each connection on a thread, until the scenario ends.
pub(super) fn serve(
    listener: TcpListener,
    handle: impl Fn(TcpStream) -> io::Result<()> + Clone + Send + 'static,
) {
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let handle = handle.clone();
            thread::spawn(move || handle(stream));
        }
    });
}

pub(super) fn echo(stream: TcpStream) -> io::Result<()> {
    io::copy(&mut &stream, &mut &stream).map(drop)
}

/// Fails unless a byte comes back.
pub(super) fn ping(mut stream: &TcpStream) -> io::Result<()> {
    stream.write_all(b"x").and_then(|()| stream.read_exact(&mut [0]))
}

/// An HTTP server on port 8080 that responds with the number of its host.
#[derive(Debug, Clone)]
pub(crate) struct Web(Arc<AtomicBool>);

impl Web {
    pub(crate) fn start(world: &World, host: usize) -> Result<Self> {
        let web = Self(Arc::new(true.into()));
        let is_healthy = web.0.clone();
        serve(listen(world, host, 8080)?, move |mut stream| {
            BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
            let status = if is_healthy.load(Relaxed) { "200 OK" } else { "503 Unavailable" };
            stream.write_all(format!("HTTP/1.0 {status}\r\n\r\n{host}").as_bytes())
        });
        Ok(web)
    }

    pub(crate) fn set_healthy(&self, is_healthy: bool) {
        self.0.store(is_healthy, Relaxed);
    }
}

/// Returns the host that responds to a request with success.
pub(super) fn get(mut stream: TcpStream) -> Result<usize> {
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let response = io::read_to_string(stream)?;
    let parts = response.split_once("\r\n\r\n").filter(|it| it.0.contains(" 200 "));
    Ok(parts.with_context(|| format!("response {response:?}"))?.1.parse()?)
}

/// Runs `id-cli forward` until the result is dropped.
pub(super) fn forward(world: &World, host: usize, args: &str) -> Result<Program> {
    let program = world.start_shell(host, &format!("exec id-cli forward {args} 2>&1"))?;
    program.value("listening")?;
    Ok(program)
}
