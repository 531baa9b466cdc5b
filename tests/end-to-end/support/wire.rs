//! Sends Kafka requests and reads their responses on a raw connection.

use std::io::{Read, Write};
use std::net::TcpStream;

use bytes::Bytes;
use kafka::Request;

const CORRELATION_ID: i32 = 7;

/// The frame of a request.
pub(crate) fn frame<R: Request>(request: &R, version: i16) -> Bytes {
    kafka::encode_request(CORRELATION_ID, None, request, version).unwrap().to_bytes()
}

/// Waits for the response to a request that was sent.
pub(crate) fn read_response<R: Request>(stream: &mut TcpStream, version: i16) -> R::Response {
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).unwrap();
    kafka::decode_response::<R>(frame.into(), CORRELATION_ID, version).unwrap()
}

/// Sends a request and returns its response.
pub(crate) fn call<R: Request>(stream: &mut TcpStream, request: &R, version: i16) -> R::Response {
    stream.write_all(&frame(request, version)).unwrap();
    read_response::<R>(stream, version)
}
