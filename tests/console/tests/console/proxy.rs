//! The console behind a reverse proxy with the defaults of nginx, below a path.

use quorate_console_tests::{Browser, Console, free_url};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

/// The time after which the proxy closes an idle watch. That of nginx is a minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Reads the lines of a request or response up to its body.
fn read_head(reader: &mut BufReader<&TcpStream>) -> io::Result<Vec<String>> {
    reader.lines().take_while(|line| line.as_ref().is_ok_and(|line| !line.is_empty())).collect()
}

/// Forwards a request below `/quorate/` with the upstream's address as `Host`. Buffers the response unless it forbids that.
fn forward(mut browser: &TcpStream, upstream: &str, timeouts: &SyncSender<()>) -> io::Result<()> {
    let mut request = BufReader::new(browser);
    let mut head = read_head(&mut request)?;
    if !head.first().is_some_and(|line| line.contains(" /quorate/")) {
        return Ok(());
    }
    head[0] = head[0].replace(" /quorate/", " /");
    head.retain(|line| !line.starts_with("Host:") && !line.starts_with("Connection:"));
    let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
    let mut member = &TcpStream::connect(upstream)?;
    write!(member, "{}\r\nHost: {upstream}\r\nConnection: close\r\n\r\n", head.join("\r\n"))?;
    io::copy(&mut request.take(length.unwrap_or(0)), &mut member)?;
    let mut response = BufReader::new(member);
    let mut buffer = (read_head(&mut response)?.join("\r\n") + "\r\n\r\n").into_bytes();
    if !String::from_utf8_lossy(&buffer).to_lowercase().contains("x-accel-buffering: no") {
        response.read_to_end(&mut buffer)?;
    }
    browser.write_all(&buffer)?;
    member.set_read_timeout(head[0].contains("/watch").then_some(IDLE_TIMEOUT))?;
    if io::copy(&mut response, &mut browser)
        .is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
    {
        timeouts.try_send(()).map_err(io::Error::other)?;
    }
    Ok(())
}

#[test]
fn the_console_works_behind_a_proxy() {
    let mut console = Console::start();
    let url = free_url();
    let listener = TcpListener::bind(url.replace("http://", "")).expect("the port is free");
    let (upstream, (timeouts, timed_out)) = (console.url.replace("http://", ""), sync_channel(1));
    thread::spawn(move || {
        for connection in listener.incoming().flatten() {
            let (upstream, timeouts) = (upstream.clone(), timeouts.clone());
            thread::spawn(move || forward(&connection, &upstream, &timeouts));
        }
    });
    let browser = Browser::start();
    browser.open(&format!("{url}/quorate/#changes"));
    browser.see("to --console-hosts");
    let member = &mut console.cluster.members[0];
    member.kill();
    member.add_flag("--console-hosts=127.0.0.1");
    member.restart();
    browser.click("Try again");
    console.put("/first", "");
    browser.see("/first");
    timed_out.recv_timeout(process::TIMEOUT).expect("the watch is idle");
    console.put("/second", "");
    browser.see("/second");
}
