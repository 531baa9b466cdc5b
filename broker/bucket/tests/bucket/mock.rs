//! An HTTP server on loopback that records its requests and responds as a test tells it.

use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

pub(crate) const SECRET: &str = "the-secret-key";

pub(crate) struct Mock {
    pub(crate) url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    /// `respond` gets the request line and the headers. Each connection serves one request. An empty
    /// response leaves it open.
    pub(crate) async fn start(respond: impl Fn(&str) -> String + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let requests = Arc::new(Mutex::new(Vec::new()));
        let recorded = requests.clone();
        tokio::spawn(async move {
            let mut unanswered = Vec::new();
            loop {
                let mut socket = BufReader::new(listener.accept().await.unwrap().0);
                let mut head = String::new();
                while socket.read_line(&mut head).await.unwrap() > "\r\n".len() {}
                let length = head.lines().find_map(|it| it.strip_prefix("content-length: "));
                let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
                socket.read_exact(&mut body).await.unwrap();
                let response = respond(&head);
                recorded.lock().unwrap().push(head);
                // A client may hang up on a response that is too large.
                socket.write_all(response.as_bytes()).await.ok();
                unanswered.extend(response.is_empty().then_some(socket));
            }
        });
        Self { url, requests }
    }

    pub(crate) fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    /// The settings of a bucket on this server, without credentials.
    pub(crate) fn bucket(&self) -> String {
        format!("url=s3://janus/prefix\nendpoint={}\n", self.url)
    }

    pub(crate) fn bucket_with_keys(&self) -> String {
        self.bucket() + &format!("credentials=keys\naccess.key.id=ID\nsecret.access.key={SECRET}\n")
    }
}

/// `headers` are complete lines.
pub(crate) fn response(status: u16, headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "HTTP/1.1 {status} Status\r\nconnection: close\r\netag: \"1\"\r\n{headers}\
         content-length: {length}\r\n\r\n{body}"
    )
}

/// An S3 error whose message has something that must not be repeated.
pub(crate) fn error_response(status: u16, code: &str) -> String {
    response(status, "", &format!("<Error><Code>{code}</Code><Message>{SECRET}</Message></Error>"))
}
