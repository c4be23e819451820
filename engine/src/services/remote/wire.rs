//! The encoding of RPCs: a JSON envelope in the metadata of a frame, and the blobs in its payload.

use super::blob::{self, Blob};
use super::error::{RpcError, detail};
use crate::peers::PeerWriter;
use crate::peers::frame::{self, Frame, FrameKind, unexpected};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::io;

/// Lists the blobs of a message.
type BlobsOf<T> = fn(&mut T) -> Vec<&mut Blob>;

/// An encoded request or response, without its envelope.
#[derive(PartialEq, Debug)]
pub(super) struct Body {
    json: Value,
    payload: Vec<u8>,
}

impl Body {
    pub fn encode<T: Serialize>(mut message: T, blobs_of: BlobsOf<T>) -> Body {
        let payload = blob::detach(blobs_of(&mut message));
        Body {
            json: serde_json::to_value(message).expect("plain data serialises"),
            payload,
        }
    }

    pub fn decode<T: DeserializeOwned>(self, blobs_of: BlobsOf<T>) -> Result<T, String> {
        let mut message = serde_json::from_value(self.json).map_err(|error| detail(&error))?;
        blob::attach(blobs_of(&mut message), self.payload.into())?;
        Ok(message)
    }
}

/// The field names of both envelopes are part of the inter-node protocol.
#[derive(Serialize, Deserialize)]
struct RequestEnvelope {
    number: u64,
    metadata: u64,
    name: String,
    question: Value,
    /// The checksum of a frame does not cover its payload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    payload_crc: Option<u32>,
}

#[derive(Serialize, Deserialize)]
struct ResponseEnvelope {
    number: u64,
    answer: Value,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    error: Option<RpcError>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    payload_crc: Option<u32>,
}

#[derive(PartialEq, Debug)]
pub(super) struct Request {
    /// Matches the response to the request.
    pub number: u64,
    /// The caller's metadata version.
    pub metadata: u64,
    pub name: String,
    pub body: Body,
}

impl Request {
    pub fn encode(self) -> Frame {
        let envelope = RequestEnvelope {
            number: self.number,
            metadata: self.metadata,
            name: self.name,
            question: self.body.json,
            payload_crc: checksum(&self.body.payload),
        };
        Frame {
            kind: FrameKind::RpcRequest,
            meta: serde_json::to_vec(&envelope).expect("plain data serialises"),
            payload: self.body.payload,
        }
    }

    /// # Errors
    /// The frame is not an intact request, so the connection has to be closed.
    pub fn decode(frame: Frame) -> io::Result<Request> {
        if frame.kind != FrameKind::RpcRequest {
            return Err(unexpected());
        }
        let envelope: RequestEnvelope = serde_json::from_slice(&frame.meta)?;
        verify(&frame.payload, envelope.payload_crc)?;
        Ok(Request {
            number: envelope.number,
            metadata: envelope.metadata,
            name: envelope.name,
            body: Body {
                json: envelope.question,
                payload: frame.payload,
            },
        })
    }
}

#[derive(PartialEq, Debug)]
pub(super) struct Response {
    pub number: u64,
    pub outcome: Result<Body, RpcError>,
}

impl Response {
    /// # Panics
    /// The error is one that only a caller can observe.
    pub fn encode(self) -> Frame {
        let (answer, payload, error) = match self.outcome {
            Ok(body) => (body.json, body.payload, None),
            Err(error) => (Value::Null, Vec::new(), Some(error)),
        };
        let envelope = ResponseEnvelope {
            number: self.number,
            answer,
            error,
            payload_crc: checksum(&payload),
        };
        Frame {
            kind: FrameKind::RpcResponse,
            meta: serde_json::to_vec(&envelope).expect("a server's errors serialise"),
            payload,
        }
    }

    /// # Errors
    /// The frame is not an intact response, so the connection has to be closed.
    pub fn decode(frame: Frame) -> io::Result<Response> {
        if frame.kind != FrameKind::RpcResponse {
            return Err(unexpected());
        }
        let envelope: ResponseEnvelope = serde_json::from_slice(&frame.meta)?;
        verify(&frame.payload, envelope.payload_crc)?;
        let outcome = match envelope.error {
            Some(error) => Err(error),
            None => Ok(Body {
                json: envelope.answer,
                payload: frame.payload,
            }),
        };
        Ok(Response {
            number: envelope.number,
            outcome,
        })
    }
}

fn checksum(payload: &[u8]) -> Option<u32> {
    (!payload.is_empty()).then(|| crc32fast::hash(payload))
}

fn verify(payload: &[u8], expected: Option<u32>) -> io::Result<()> {
    if checksum(payload) != expected {
        let why = "the payload of an RPC was corrupted in transit";
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    Ok(())
}

pub(super) async fn write(to: &mut PeerWriter, frame: &Frame) -> io::Result<()> {
    frame::write(to, frame.kind, &frame.meta, &[&frame.payload]).await
}

#[cfg(test)]
mod tests;
