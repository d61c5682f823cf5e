//! `sim serve`: its requests, and its page in a browser.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

mod edits;
mod layout;
mod page;
mod requests;
mod views;

/// A server in a directory of its own.
struct Server {
    process: Child,
    dir: TempDir,
    host: String,
    token: String,
}

impl Server {
    /// Serves `x.toml` with this text, or else no file.
    fn start(text: Option<&str>) -> Self {
        Self::start_with(Command::new(env!("CARGO_BIN_EXE_sim")), text)
    }

    fn start_with(mut sim: Command, text: Option<&str>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        text.inspect(|text| crate::write(&dir, "x.toml", text));
        let mut process = sim
            .arg("serve")
            .args(text.map(|_| "x.toml"))
            .current_dir(dir.path())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut url = String::new();
        BufReader::new(process.stdout.take().unwrap())
            .read_line(&mut url)
            .unwrap();
        let parts = Vec::from_iter(url.split('/').map(str::to_owned));
        let [_, _, host, token, _] = parts.try_into().expect(&url);
        assert!(host.starts_with("127.0.0.1:"), "{host}");
        Self {
            process,
            dir,
            host,
            token,
        }
    }

    fn url(&self) -> String {
        format!("http://{}/{}/", self.host, self.token)
    }

    fn file(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("x.toml")).unwrap()
    }

    /// Returns the status and the body of the response.
    fn request(&self, line: &str, headers: &str, body: &str) -> (u16, String) {
        let mut stream = TcpStream::connect(&self.host).unwrap();
        let length = body.len();
        let request =
            format!("{line} HTTP/1.0\r\n{headers}\r\nContent-Length: {length}\r\n\r\n{body}");
        stream.write_all(request.as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").expect(&response);
        (head[9..12].parse().unwrap(), body.to_owned())
    }

    fn call(&self, call: Value) -> (u16, Value) {
        let headers = format!("Host: {0}\r\nOrigin: http://{0}", self.host);
        let (status, body) = self.request(
            &format!("POST /{}/call", self.token),
            &headers,
            &call.to_string(),
        );
        (status, serde_json::from_str(&body).expect(&body))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
