//! The processes of browsers, which tests use one after the other.

use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::{available_parallelism, panicking};
use std::time::Duration;
use tempfile::TempDir;
use testkit::ports::free_address;

/// The time limit for each step. It is long, because machines may be busy.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

/// Chromium with the driver that controls it. Both exit when this value is dropped.
#[derive(Debug)]
pub(crate) struct Driver {
    process: Child,
    pub(crate) agent: ureq::Agent,
    /// The URL for commands.
    pub(crate) session: String,
    profile: TempDir,
}

impl Driver {
    fn start() -> Driver {
        let port = free_address().port();
        let mut process = Command::new("chromedriver")
            .arg(format!("--port={port}"))
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("chromedriver is missing: run ./scripts/prepare test");
        let output = BufReader::new(process.stdout.take().expect("the output is captured"));
        let mut lines = output.lines().map_while(Result::ok);
        assert!(lines.any(|line| line.contains("started successfully")), "the driver exits");
        let config = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .timeout_global(Some(TIMEOUT * 2))
            .build();
        let profile = tempfile::tempdir().expect("a temporary directory can be created");
        let session = format!("http://127.0.0.1:{port}/session");
        let mut driver = Driver { process, agent: config.into(), session, profile };
        let capabilities = json!({
            "goog:chromeOptions": {
                "args": driver.arguments(),
                // Start with an empty page instead of that of a new tab.
                "prefs": {"session.restore_on_startup": 4, "session.startup_urls": ["about:blank"]},
            },
            // The tests sign their own certificates.
            "acceptInsecureCerts": true,
            "timeouts": {"script": TIMEOUT.as_millis(), "pageLoad": TIMEOUT.as_millis()},
        });
        let reply = driver.send("", &json!({"capabilities": {"alwaysMatch": capabilities}}));
        let reply = reply.expect("Chromium starts");
        let id = reply["sessionId"].as_str().expect("a session has an id");
        driver.session = format!("{}/{id}", driver.session);
        driver
    }

    /// Returns the flags of Chromium. Without most of them, it would connect to other hosts.
    fn arguments(&self) -> Vec<String> {
        let flags = "--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking \
                     --disable-component-update --disable-sync --force-device-scale-factor=1";
        let mut arguments: Vec<String> = flags.split_whitespace().map(str::to_owned).collect();
        // The hidden pages of the address bar would take more processor time than most tests.
        arguments.push(
            "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIOmniboxFullPopup,\
             PreloadTopChromeWebUI,InitialWebUI,WebUIReloadButton,SpareRendererForSitePerProcess"
                .to_owned(),
        );
        arguments.push(format!("--user-data-dir={}", self.profile.path().display()));
        if rustix::process::geteuid().is_root() {
            // Chromium does not start as root with its sandbox.
            arguments.push("--no-sandbox".to_owned());
        }
        arguments
    }

    /// Sends a command, and returns its result or the error of the browser.
    pub(crate) fn send(&self, path: &str, body: &Value) -> Result<Value, String> {
        let response = self.agent.post(format!("{}{path}", self.session)).send_json(body);
        let reply = response.and_then(|mut response| response.body_mut().read_json::<Value>());
        let reply = reply.unwrap_or_else(|error| panic!("{path}: {error}"));
        match reply["value"].get("error").and_then(Value::as_str) {
            Some(error) => Err(format!("{error}: {}", reply["value"]["message"])),
            None => Ok(reply["value"].clone()),
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // The driver closes Chromium. The result does not matter, because the test is over.
        let _ = self.agent.delete(&self.session).call();
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A driver that belongs to one test at a time.
#[derive(Debug)]
pub(crate) struct SharedDriver {
    /// `None` only while it starts.
    driver: Option<Driver>,
    pool: Arc<Pool>,
}

/// The drivers of the running tests.
#[derive(Debug)]
struct Pool {
    /// An element for each further test that can use a browser: `None` if it has to start one.
    free: Mutex<Vec<Option<Driver>>>,
    returned: Condvar,
}

/// The tests own the pool, because the value of a static is never dropped, and the browsers would not exit.
static POOL: Mutex<Weak<Pool>> = Mutex::new(Weak::new());

impl SharedDriver {
    /// Returns a free driver, or starts one. Waits if there are as many as processors: more would only slow each other down.
    pub(crate) fn acquire() -> SharedDriver {
        let pool = Pool::shared();
        let is_used = |free: &mut Vec<Option<Driver>>| free.is_empty();
        let free = pool.returned.wait_while(lock(&pool.free), is_used);
        let mut free = free.unwrap_or_else(PoisonError::into_inner);
        let index = free.iter().position(Option::is_some).unwrap_or(0);
        let driver = free.swap_remove(index);
        drop(free);
        // If the start fails, dropping this value lets another test try it.
        let mut shared = SharedDriver { driver, pool };
        shared.driver.get_or_insert_with(Driver::start);
        shared
    }

    pub(crate) fn get(&self) -> &Driver {
        self.driver.as_ref().expect("the driver has started")
    }
}

impl Drop for SharedDriver {
    fn drop(&mut self) {
        // After a failure, the browser may not respond any more.
        let driver = self.driver.take().filter(|_| !panicking());
        lock(&self.pool.free).push(driver);
        self.pool.returned.notify_one();
    }
}

impl Pool {
    fn shared() -> Arc<Pool> {
        let mut shared = lock(&POOL);
        shared.upgrade().unwrap_or_else(|| {
            let count = available_parallelism().map_or(1, usize::from);
            let free = Mutex::new((0..count).map(|_| None).collect());
            let pool = Arc::new(Pool { free, returned: Condvar::new() });
            *shared = Arc::downgrade(&pool);
            pool
        })
    }
}

/// Locks a mutex, also after the failure of another test.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
