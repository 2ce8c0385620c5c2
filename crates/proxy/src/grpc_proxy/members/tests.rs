//! Tests of the proxy's connections to members.

use super::*;
use http::Request;
use tokio::time::sleep;
use tokio_util::io::InspectReader;

/// The first bytes of an HTTP/2 PING frame: a length of 8, type 6, no flags.
const PING_HEAD: [u8; 5] = [0, 0, 8, 6, 0];

#[tokio::test(start_paused = true)]
async fn a_member_is_pinged_only_while_a_call_is_open() {
    let count = Arc::new(AtomicUsize::new(0));
    let pings = Arc::clone(&count);
    let dialer = Dialer::in_process(move || {
        let (near, far) = tokio::io::duplex(1 << 16);
        let pings = Arc::clone(&pings);
        let far = InspectReader::new(far, move |bytes: &[u8]| {
            let heads = bytes.windows(PING_HEAD.len()).filter(|part| *part == PING_HEAD);
            pings.fetch_add(heads.count(), Ordering::Relaxed);
        });
        tokio::spawn(async move {
            let mut member =
                h2::server::handshake(far).await.expect("the HTTP/2 handshake succeeds");
            let mut open = Vec::new();
            while let Some(call) = member.accept().await {
                open.push(call.expect("the proxy sends a valid request"));
            }
        });
        near
    });
    let address = Address::parse("http://member.test:1").expect("the URL is valid");
    let keep_alive = KeepAlive {
        interval: Duration::from_secs(10),
        timeout: Duration::from_secs(10),
        without_calls: false,
    };
    let members = Members::new(vec![address], dialer, Dialer::plain(), keep_alive);
    drop(members.ready().await.expect("a member is reachable"));
    // The test clock is simulated: it advances when all tasks are idle.
    sleep(Duration::from_secs(60)).await;
    assert_eq!(count.load(Ordering::Relaxed), 0);
    let mut ready = members.ready().await.expect("a member is reachable");
    let request = Request::post("http://member.test/a").body(()).expect("the request is valid");
    let call = ready.connection.send_request(request, true).expect("an open stream");
    sleep(Duration::from_secs(60)).await;
    // One ping every 10 seconds; the sixth may not have arrived yet.
    assert!(count.load(Ordering::Relaxed) >= 5);
    drop((call, ready));
    let all = members.all();
    all[0].ping_state.ping_less_often();
    assert_eq!(*all[0].ping_state.interval(), Duration::from_secs(20));
}

/// Returns members with these URLs. The first connection that the proxy opens never gets a response; all later
/// connections work.
fn members_with_a_silent_one(urls: &[&str]) -> Members {
    let silent = Mutex::new(Vec::new());
    let dialer = Dialer::in_process(move || {
        let (near, far) = tokio::io::duplex(1 << 16);
        let mut silent = silent.lock();
        if silent.is_empty() {
            silent.push(far);
        } else {
            tokio::spawn(async move {
                let mut member =
                    h2::server::handshake(far).await.expect("the HTTP/2 handshake succeeds");
                while member.accept().await.is_some() {}
            });
        }
        near
    });
    let addresses = urls.iter().map(|url| Address::parse(url).expect("the URL is valid")).collect();
    let keep_alive = KeepAlive {
        interval: PROXY_CONNECT_TIMEOUT.get(),
        timeout: PROXY_CONNECT_TIMEOUT.get(),
        without_calls: false,
    };
    Members::new(addresses, dialer, Dialer::plain(), keep_alive)
}

#[tokio::test(start_paused = true)]
async fn a_waiting_call_uses_an_added_member() {
    let members = members_with_a_silent_one(&["http://silent.test:1"]);
    let start = Instant::now();
    let (ready, ()) = tokio::join!(members.ready(), async {
        sleep(Duration::from_millis(1)).await;
        members.set(vec![Address::parse("http://member.test:1").expect("the URL is valid")]);
    });
    assert_eq!(ready.expect("a member responds").address.name(), "member.test:1");
    assert_eq!(start.elapsed(), Duration::from_millis(1));
}

#[tokio::test(start_paused = true)]
async fn calls_do_not_wait_for_a_member_that_accepts_connections_and_never_responds() {
    let members = members_with_a_silent_one(&["http://silent.test:1", "http://member.test:1"]);
    let start = Instant::now();
    for _ in 0..4 {
        let ready = members.ready().await.expect("a member responds");
        assert_eq!(ready.address.name(), "member.test:1");
    }
    // The test clock is simulated.
    assert_eq!(start.elapsed(), Duration::ZERO);
}

/// Load balancers and members announce that they will close a connection (GOAWAY), and let its calls finish. New
/// calls must use another connection, and must not wait until the old one has ended.
#[tokio::test(start_paused = true)]
async fn calls_do_not_wait_for_the_last_calls_of_a_closing_connection() {
    let dials = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&dials);
    let dialer = Dialer::in_process(move || {
        let is_first = count.fetch_add(1, Ordering::Relaxed) == 0;
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            let mut member =
                h2::server::handshake(far).await.expect("the HTTP/2 handshake succeeds");
            let mut calls = Vec::new();
            while let Some(call) = member.accept().await {
                calls.push(call.expect("the proxy sends a valid request"));
                if is_first {
                    member.graceful_shutdown();
                }
            }
        });
        near
    });
    let address = Address::parse("http://member.test:1").expect("the URL is valid");
    let time = Duration::from_secs(10);
    let keep_alive = KeepAlive { interval: time, timeout: time, without_calls: false };
    let members = Members::new(vec![address.clone()], dialer, Dialer::plain(), keep_alive);
    let mut ready = members.ready().await.expect("a member is reachable");
    let request = Request::post("http://member.test/a").body(()).expect("the request is valid");
    let open_call = ready.connection.send_request(request, true).expect("an open stream");
    sleep(Duration::from_millis(1)).await;
    // While a call waits for the closing connection to be replaced, a member is added. The call uses it at once.
    let start = Instant::now();
    let other = Address::parse("http://other.test:1").expect("the URL is valid");
    let (added, ()) = tokio::join!(members.ready(), async {
        sleep(Duration::from_millis(1)).await;
        members.set(vec![address.clone(), other.clone()]);
    });
    assert_eq!(added.expect("a member is reachable").address, other);
    assert_eq!(start.elapsed(), Duration::from_millis(1));
    members.set(vec![address]);
    for _ in 0..2 {
        let ready = timeout(2 * PROXY_CONNECT_RETRY_DELAY.get(), members.ready()).await;
        ready.expect("no call has to end first").expect("a member is reachable");
    }
    // The first connection ends with its last call, and the new one remains.
    drop((open_call, ready));
    sleep(Duration::from_millis(1)).await;
    members.ready().await.expect("a member is reachable");
    // Two connections to the first member, and one to the added member.
    assert_eq!(dials.load(Ordering::Relaxed), 3);
}

#[tokio::test(start_paused = true)]
async fn calls_use_the_members_round_robin_and_failed_ones_after_the_retry_delay() {
    let dials = AtomicUsize::new(0);
    let dialer = Dialer::in_process(move || {
        let (near, far) = tokio::io::duplex(1 << 16);
        // The first member closes its first connection.
        if dials.fetch_add(1, Ordering::Relaxed) > 0 {
            tokio::spawn(async move {
                let mut member =
                    h2::server::handshake(far).await.expect("the HTTP/2 handshake succeeds");
                while member.accept().await.is_some() {}
            });
        }
        near
    });
    let urls = ["http://a.test:1", "http://b.test:1"];
    let addresses = urls.map(|url| Address::parse(url).expect("the URL is valid"));
    let time = Duration::from_secs(10);
    let keep_alive = KeepAlive { interval: time, timeout: time, without_calls: false };
    let members = Members::new(addresses.into(), dialer, Dialer::plain(), keep_alive);
    let next = async || {
        let address = members.ready().await.expect("a member is reachable").address;
        address.name().to_owned()
    };
    for _ in 0..4 {
        assert_eq!(next().await, "b.test:1");
    }
    sleep(PROXY_CONNECT_RETRY_DELAY.get()).await;
    // One of the next two calls tries `a` before `b`. It starts to connect to `a`, and uses `b` instead of waiting.
    assert_eq!([next().await, next().await], ["b.test:1", "b.test:1"]);
    sleep(Duration::from_millis(1)).await;
    let mut names = [next().await, next().await, next().await, next().await];
    assert!(names[0] != names[1] && names[0] == names[2]);
    names.sort();
    assert_eq!(names, ["a.test:1", "a.test:1", "b.test:1", "b.test:1"]);
}

/// The proxy cannot know which time between two pings a member requires. So it doubles its interval (10 s here)
/// each time the member closes a connection with `ENHANCE_YOUR_CALM`.
#[tokio::test(start_paused = true)]
async fn the_ping_interval_doubles_after_each_enhance_your_calm() {
    let dialer = Dialer::in_process(|| {
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move {
            let mut member =
                h2::server::handshake(far).await.expect("the HTTP/2 handshake succeeds");
            let _call = member.accept().await;
            member.abrupt_shutdown(Reason::ENHANCE_YOUR_CALM);
            while member.accept().await.is_some() {}
        });
        near
    });
    let address = Address::parse("http://member.test:1").expect("the URL is valid");
    let time = Duration::from_secs(10);
    let keep_alive = KeepAlive { interval: time, timeout: time, without_calls: false };
    let members = Members::new(vec![address], dialer, Dialer::plain(), keep_alive);
    for expected in [20, 40] {
        let mut ready = members.ready().await.expect("a member is reachable");
        let request = Request::post("http://member.test/a").body(()).expect("the request is valid");
        let sent = ready.connection.send_request(request, true).expect("an open stream");
        sent.0.await.expect_err("the member closes the connection");
        sleep(Duration::from_millis(1)).await;
        let interval = *members.all()[0].ping_state.interval();
        assert_eq!(interval, Duration::from_secs(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_fails_when_the_only_member_has_not_responded_in_time() {
    let _limit = PROXY_CONNECT_TIMEOUT.set(Duration::from_millis(70));
    let members = members_with_a_silent_one(&["http://silent.test:1"]);
    let start = Instant::now();
    assert!(members.ready().await.is_none());
    assert_eq!(start.elapsed(), Duration::from_millis(70));
}

/// No member responds. Whenever an attempt to connect fails, the retry delay of the other member has passed.
#[tokio::test(start_paused = true)]
async fn a_call_fails_although_the_attempts_to_connect_overlap() {
    let _timeout = PROXY_CONNECT_TIMEOUT.set(Duration::from_millis(500));
    let _delay = PROXY_CONNECT_RETRY_DELAY.set(Duration::from_millis(100));
    let mut members = members_with_a_silent_one(&["http://a.test:1"]);
    members.dialer = Dialer::in_process(|| {
        let (near, mut far) = tokio::io::duplex(1 << 16);
        tokio::spawn(async move { tokio::io::copy(&mut far, &mut tokio::io::sink()).await });
        near
    });
    let urls = ["http://a.test:1", "http://b.test:1"];
    let start = Instant::now();
    let (ready, ()) = tokio::join!(timeout(Duration::from_secs(60), members.ready()), async {
        sleep(Duration::from_millis(250)).await;
        members.set(urls.map(|url| Address::parse(url).expect("the URL is valid")).into());
    });
    assert!(ready.expect("the wait ends").is_none());
    assert_eq!(start.elapsed(), Duration::from_millis(1100));
}

#[tokio::test(start_paused = true)]
async fn the_proxy_reconnects_to_a_failed_member_after_the_retry_delay() {
    let _limit = PROXY_CONNECT_RETRY_DELAY.set(Duration::from_millis(70));
    let dials = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&dials);
    // The member closes each connection.
    let dialer = Dialer::in_process(move || {
        count.fetch_add(1, Ordering::Relaxed);
        tokio::io::duplex(1 << 16).0
    });
    let address = Address::parse("http://member.test:1").expect("the URL is valid");
    let time = Duration::from_secs(10);
    let keep_alive = KeepAlive { interval: time, timeout: time, without_calls: false };
    let members = Members::new(vec![address], dialer, Dialer::plain(), keep_alive);
    // Milliseconds to wait before a call, and the total number of attempts to connect after it.
    for (pause, expected) in [(0, 1), (69, 1), (1, 2)] {
        sleep(Duration::from_millis(pause)).await;
        assert!(members.ready().await.is_none());
        assert_eq!(dials.load(Ordering::Relaxed), expected);
    }
}

#[tokio::test]
async fn http1_requests_use_the_reachable_members() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let open = format!("http://{}", listener.local_addr().expect("the socket is bound"));
    let folder = tempfile::tempdir().expect("a temporary folder");
    let closed = format!("unix://{}/closed", folder.path().display());
    let addresses = [&closed, &open].map(|url| Address::parse(url).expect("the URL is valid"));
    let time = Duration::from_secs(10);
    let keep_alive = KeepAlive { interval: time, timeout: time, without_calls: false };
    let members = Members::new(addresses.into(), Dialer::plain(), Dialer::plain(), keep_alive);
    for _ in 0..2 {
        let (_, address) = members.connect_http1().await.expect("one member is reachable");
        assert_eq!(address.to_string(), open);
    }
}
