//! A browser as the stories need it.

use std::{
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::driver::Driver;

/// How long what must happen may take. Origin: two polls of the page, and a machine that is busy.
const LIMIT: Duration = Duration::from_secs(60);
/// Between two looks at the page.
const REST: Duration = Duration::from_millis(50);

/// Notes what the content security policy stopped, before anything on the page can be stopped.
const WATCH: &str = "window.stopped = []; addEventListener('securitypolicyviolation', \
    (event) => window.stopped.push(`${event.violatedDirective} ${event.blockedURI}`));";

/// What the reader has set up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scheme {
    Light,
    Dark,
}

/// How large the window is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Window {
    Wide,
    Narrow,
}

/// Whether pages may run scripts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scripts {
    Run,
    Off,
}

/// A key of the keyboard.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Key {
    Tab,
    Enter,
    ControlEnter,
}

/// A movement of the mouse's main button.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Button {
    Down,
    Up,
}

#[derive(Debug)]
pub(crate) struct Browser {
    driver: Driver,
    shots: PathBuf,
}

impl Scheme {
    pub(crate) const ALL: [Self; 2] = [Self::Light, Self::Dark];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Light => "light",
            Self::Dark => "dark",
        }
    }
}

impl Window {
    pub(crate) const ALL: [Self; 2] = [Self::Wide, Self::Narrow];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Wide => "wide",
            Self::Narrow => "narrow",
        }
    }

    /// In CSS pixels.
    fn size(self) -> (u32, u32) {
        match self {
            Self::Wide => (1280, 720),
            Self::Narrow => (390, 844),
        }
    }
}

impl Browser {
    /// Starts one that leaves its pictures in `shots`.
    pub(crate) async fn start(shots: &Path) -> Result<Self> {
        std::fs::create_dir_all(shots)?;
        let browser = Self { driver: Driver::start().await?, shots: shots.to_owned() };
        browser
            .command("Page.addScriptToEvaluateOnNewDocument", json!({ "source": WATCH }))
            .await?;
        browser.resize(Window::Wide).await?;
        Ok(browser)
    }

    pub(crate) async fn stop(self) -> Result<()> {
        self.driver.stop().await
    }

    pub(crate) async fn open(&self, url: &str) -> Result<()> {
        Ok(self.driver.session.goto(url).await?)
    }

    /// Loads the page again, and waits until it is there.
    pub(crate) async fn reload(&self) -> Result<()> {
        Ok(self.driver.session.refresh().await?)
    }

    /// Presses the back button.
    pub(crate) async fn back(&self) -> Result<()> {
        Ok(self.driver.session.back().await?)
    }

    /// Waits until the page has opened another tab, and closes that.
    pub(crate) async fn close_new_tab(&self) -> Result<()> {
        let (session, started) = (&self.driver.session, Instant::now());
        let own = session.window().await?;
        loop {
            if let Some(tab) = session.windows().await?.into_iter().find(|it| *it != own) {
                session.switch_to_window(tab).await?;
                session.close_window().await?;
                return Ok(session.switch_to_window(own).await?);
            }
            ensure!(started.elapsed() < LIMIT, "no tab has opened within {LIMIT:?}");
            tokio::time::sleep(REST).await;
        }
    }

    pub(crate) async fn resize(&self, window: Window) -> Result<()> {
        let (width, height) = window.size();
        self.resize_to(width, height).await
    }

    /// Sets the window's size in CSS pixels.
    pub(crate) async fn resize_to(&self, width: u32, height: u32) -> Result<()> {
        let size =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": false });
        self.command("Emulation.setDeviceMetricsOverride", size).await
    }

    pub(crate) async fn prefer(&self, scheme: Scheme) -> Result<()> {
        let feature = json!({ "name": "prefers-color-scheme", "value": scheme.as_str() });
        self.command("Emulation.setEmulatedMedia", json!({ "features": [feature] })).await
    }

    pub(crate) async fn set_scripts(&self, scripts: Scripts) -> Result<()> {
        let off = json!({ "value": scripts == Scripts::Off });
        self.command("Emulation.setScriptExecutionDisabled", off).await
    }

    /// Lets the page at `url` read what was copied, so that we can.
    pub(crate) async fn let_read_clipboard(&self, url: &str) -> Result<()> {
        let origin = url.split('/').take(3).collect::<Vec<_>>().join("/");
        let permissions = ["clipboardReadWrite", "clipboardSanitizedWrite"];
        let grant = json!({ "origin": origin, "permissions": permissions });
        self.command("Browser.grantPermissions", grant).await
    }

    /// Presses a key, as a keyboard would.
    pub(crate) async fn press(&self, key: Key) -> Result<()> {
        /// The bit of Ctrl among the DevTools protocol's modifiers.
        const CONTROL: u8 = 2;
        let (name, code, text, modifiers) = match key {
            Key::Tab => ("Tab", 9, None, 0),
            Key::Enter => ("Enter", 13, Some("\r"), 0),
            Key::ControlEnter => ("Enter", 13, None, CONTROL),
        };
        for kind in ["keyDown", "keyUp"] {
            let mut event =
                json!({ "type": kind, "key": name, "code": name, "windowsVirtualKeyCode": code });
            event["modifiers"] = modifiers.into();
            if let Some(text) = text.filter(|_| kind == "keyDown") {
                event["text"] = text.into();
            }
            self.command("Input.dispatchKeyEvent", event).await?;
        }
        Ok(())
    }

    /// Presses or releases the mouse's button at a point of the window.
    pub(crate) async fn mouse(&self, button: Button, (x, y): (f64, f64)) -> Result<()> {
        let kind = match button {
            Button::Down => "mousePressed",
            Button::Up => "mouseReleased",
        };
        let event = json!({ "type": kind, "x": x, "y": y, "button": "left", "clickCount": 1 });
        self.command("Input.dispatchMouseEvent", event).await
    }

    /// Types text where the focus is, as a keyboard would.
    pub(crate) async fn write(&self, text: &str) -> Result<()> {
        self.command("Input.insertText", json!({ "text": text })).await
    }

    /// What `expression` is in the page; promises are awaited.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, expression: &str) -> Result<T> {
        self.ask_with(expression, json!(null)).await
    }

    /// The same, of an expression in which `it` stands for `value`.
    pub(crate) async fn ask_with<T: DeserializeOwned>(
        &self,
        expression: &str,
        value: Value,
    ) -> Result<T> {
        let script = format!("const it = arguments[0]; return (async () => ({expression}))();");
        let answer = self.driver.session.execute(script, vec![value]).await;
        let answer = answer.with_context(|| format!("in the page: {expression}"))?;
        serde_json::from_value(answer.json().clone())
            .with_context(|| format!("{expression} is {}", answer.json()))
    }

    /// Runs a script in the page, past its policy.
    pub(crate) async fn run(&self, script: &str) -> Result<()> {
        self.driver.session.execute(script, Vec::new()).await?;
        Ok(())
    }

    /// Fails unless `expression` is true now.
    pub(crate) async fn expect(&self, what: &str, expression: &str) -> Result<()> {
        ensure!(self.ask::<bool>(expression).await?, "not so: {what} ({expression})");
        Ok(())
    }

    /// Waits until `expression` is true.
    pub(crate) async fn until(&self, what: &str, expression: &str) -> Result<Duration> {
        let started = Instant::now();
        while !self.ask::<bool>(expression).await? {
            if started.elapsed() > LIMIT {
                bail!("within {LIMIT:?} it didn't come to this: {what} ({expression})");
            }
            tokio::time::sleep(REST).await;
        }
        Ok(started.elapsed())
    }

    /// Takes pictures of what is open, in every scheme and window.
    pub(crate) async fn picture_all(&self, name: &str) -> Result<()> {
        for window in Window::ALL {
            self.resize(window).await?;
            for scheme in Scheme::ALL {
                self.prefer(scheme).await?;
                self.picture(&format!("{name}-{}-{}", window.as_str(), scheme.as_str())).await?;
            }
        }
        self.resize(Window::Wide).await
    }

    /// Takes a picture of what is seen.
    pub(crate) async fn picture(&self, name: &str) -> Result<()> {
        let path = self.shots.join(format!("{name}.png"));
        Ok(self.driver.session.screenshot(&path).await?)
    }

    /// Checks the console, and leaves the page. It would otherwise poll a server that has ended.
    pub(crate) async fn leave(&self) -> Result<()> {
        self.expect_peace().await?;
        self.open("about:blank").await
    }

    /// Fails if there is anything in the console, or the policy stopped anything, since this was asked last.
    pub(crate) async fn expect_peace(&self) -> Result<()> {
        let logged = self.driver.session.browser_log().await?;
        // Chromium's own start page complains of a slow network.
        let logged = logged.iter().filter(|entry| !entry.message.starts_with("chrome://"));
        let logged: Vec<_> =
            logged.map(|entry| format!("{}: {}", entry.level, entry.message)).collect();
        ensure!(logged.is_empty(), "in the console: {logged:#?}");
        let stopped: Vec<String> = self.ask("window.stopped ?? ['nobody watched']").await?;
        ensure!(stopped.is_empty(), "stopped by the policy: {stopped:#?}");
        Ok(())
    }

    /// Discards the console's entries, after a story that has caused errors on purpose.
    pub(crate) async fn clear_console(&self) -> Result<()> {
        self.driver.session.browser_log().await?;
        Ok(())
    }

    async fn command(&self, name: &str, params: Value) -> Result<()> {
        self.driver.session.cdp().send_raw(name, params).await.with_context(|| name.to_owned())?;
        Ok(())
    }
}
