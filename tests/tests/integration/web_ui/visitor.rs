//! Uses the web UI as a browser does, with plain HTTP.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use gfs_tests::TIMEOUT;

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    head: String,
    pub(crate) body: String,
}

impl Answer {
    /// Reads until the connection ends. The status is 0 if nothing has come.
    pub(super) fn read(mut socket: TcpStream) -> Self {
        let mut bytes = Vec::new();
        socket.read_to_end(&mut bytes).ok();
        let text = String::from_utf8_lossy(&bytes);
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
        let status = head.split(' ').nth(1).map_or(0, |status| status.parse().unwrap());
        Self { status, head: head.to_owned(), body: body.to_owned() }
    }

    pub(crate) fn header(&self, name: &str) -> &str {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
    }

    /// All headers `Set-Cookie`.
    pub(super) fn cookies(&self) -> Vec<&str> {
        self.head.lines().filter_map(|line| line.strip_prefix("set-cookie: ")).collect()
    }

    fn into_result(self) -> Result<String, String> {
        if self.status == 200 { Ok(self.body) } else { Err(self.body) }
    }
}

pub(crate) fn encode(text: &str) -> String {
    text.bytes().map(|byte| format!("%{byte:02x}")).collect()
}

/// Sends the head of a request such as `GET /`.
fn begin(address: &str, line: &str, headers: &[(&str, &str)], length: usize) -> TcpStream {
    let host = headers.iter().all(|(name, _)| *name != "host").then_some(("host", address));
    let headers: String =
        headers.iter().chain(&host).map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let mut socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket
        .write_all(
            format!("{line} HTTP/1.1\r\n{headers}connection: close\r\ncontent-length: {length}\r\n\r\n")
                .as_bytes(),
        )
        .unwrap();
    socket
}

pub(crate) fn request(address: &str, line: &str, headers: &[(&str, &str)], body: &[u8]) -> Answer {
    let mut socket = begin(address, line, headers, body.len());
    // A refusal may come before the body is sent.
    socket.write_all(body).ok();
    Answer::read(socket)
}

pub(crate) fn get(address: &str, path: &str) -> Answer {
    request(address, &format!("GET {path}"), &[], b"")
}

/// Sends a GET, and waits until the first bytes of its large answer have come.
pub(super) fn begin_download(address: &str, path: &str, headers: &[(&str, &str)]) -> TcpStream {
    let socket = begin(address, &format!("GET {path}"), headers, 0);
    let (mut start, deadline) = ([0; 4096], std::time::Instant::now() + TIMEOUT);
    while socket.peek(&mut start).unwrap() < start.len() {
        assert!(std::time::Instant::now() < deadline, "{}", String::from_utf8_lossy(&start));
        std::thread::yield_now();
    }
    socket
}

/// A running `gfs ui`, and the browser that has opened its link.
pub(crate) struct Visitor {
    /// `None` after a login.
    process: Option<Child>,
    pub(super) address: String,
    /// The link without its host.
    pub(super) link_path: String,
    /// The random path, with a slash at both ends.
    pub(crate) directory: String,
    pub(super) set_cookie: String,
}

impl Visitor {
    pub(crate) fn enter(mut gfs_ui: Command) -> Self {
        let mut process = gfs_ui.arg("--json").stdout(Stdio::piped()).spawn().unwrap();
        let mut line = String::new();
        BufReader::new(process.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let printed: serde_json::Value = serde_json::from_str(&line).unwrap();
        let link = printed["page"].as_str().unwrap().strip_prefix("http://").unwrap();
        let (address, path) = link.split_at(link.find('/').unwrap());
        let set_cookie = get(address, path).header("set-cookie").to_owned();
        let directory = path.split('?').next().unwrap().to_owned();
        Self {
            process: Some(process),
            address: address.to_owned(),
            link_path: path.to_owned(),
            directory,
            set_cookie,
        }
    }

    /// Sends the login form. The error is the status of a refusal.
    pub(crate) fn log_in(address: &str, form: &str) -> Result<Self, u16> {
        let answer = request(address, "POST /", &[("origin", &format!("http://{address}"))], form.as_bytes());
        if answer.status != 303 {
            return Err(answer.status);
        }
        let (directory, set_cookie) =
            (format!("/{}", answer.header("location")), answer.header("set-cookie").to_owned());
        Ok(Self {
            process: None,
            address: address.to_owned(),
            link_path: "/".to_owned(),
            directory,
            set_cookie,
        })
    }

    pub(crate) fn cookie(&self) -> &str {
        self.set_cookie.split(';').next().unwrap()
    }

    pub(crate) fn get(&self, path: &str) -> Answer {
        request(&self.address, &format!("GET {}{path}", self.directory), &[("cookie", self.cookie())], b"")
    }

    /// Asks for a file, and waits until its first bytes have come.
    pub(super) fn begin_download(&self, path: &str) -> TcpStream {
        begin_download(
            &self.address,
            &format!("{}download?path={path}", self.directory),
            &[("cookie", self.cookie())],
        )
    }

    pub(super) fn begin_post(&self, path: &str, length: usize) -> TcpStream {
        let origin = format!("http://{}", self.address);
        begin(
            &self.address,
            &format!("POST {}{path}", self.directory),
            &[("cookie", self.cookie()), ("origin", &origin)],
            length,
        )
    }

    pub(crate) fn post(&self, path: &str, body: &[u8]) -> Answer {
        let mut socket = self.begin_post(path, body.len());
        socket.write_all(body).unwrap();
        Answer::read(socket)
    }

    /// Opens a dialog, and returns the fields that its form sends besides those that are typed.
    pub(super) fn form(&self, query: &str) -> Result<String, String> {
        let dialog = self.get(&format!("ask?{query}")).body;
        let fields = dialog.split_once("data-fields=\"").and_then(|(_, rest)| rest.split('"').next());
        fields.map(|fields| fields.replace("&amp;", "&")).ok_or(dialog.clone())
    }

    /// Opens a dialog, types into it, and sends it. Returns the answer.
    pub(crate) fn act(&self, query: &str, typed: &str) -> Result<String, String> {
        self.post("act", format!("{}&{typed}", self.form(query)?).as_bytes()).into_result()
    }

    pub(crate) fn upload(&self, path: &str, content: &[u8]) -> Result<String, String> {
        let form = self.form(&format!("do=upload&path={}", encode(path)))?;
        self.post(&format!("upload?{form}"), content).into_result()
    }
}

impl Drop for Visitor {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            process.kill().ok();
            process.wait().ok();
        }
    }
}
