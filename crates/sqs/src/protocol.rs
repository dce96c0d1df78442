//! The two protocols, from a request's body to its response's.

use crate::action::{Action, Service};
use crate::error::{Error, ErrorKind};
use crate::limits::QUOTED;
use crate::output::Part;
use crate::params::Params;
use crate::request::Request;
use crate::response::Response;
use crate::{decode, encode, form, json, names, sns, xml};

const SNS_VERSION: &str = "2010-03-31";

/// The parameters of an older signature.
const COMMON: [&str; 6] = [
    "AWSAccessKeyId",
    "Signature",
    "SignatureMethod",
    "SignatureVersion",
    "Timestamp",
    "Expires",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Json,
    Query,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AnyRequest {
    Sqs(Request),
    Sns(sns::Request),
    GetCallerIdentity,
}

impl AnyRequest {
    /// Gives the request's messages its header `X-Amzn-Trace-Id`.
    pub fn trace(&mut self, header: Option<&str>) {
        let messages = match self {
            Self::Sqs(request) => request.messages(),
            Self::Sns(request) => request.messages(),
            Self::GetCallerIdentity => return,
        };
        for message in messages {
            message.request_trace = header.filter(|header| !header.is_empty()).map(str::to_owned);
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AnyResponse {
    Sqs(Response),
    Sns(sns::Response),
    /// The name of the caller's user.
    Identity(String),
}

/// A request whose action is known.
pub struct Envelope {
    pub action: Action,
    params: Params,
}

impl Envelope {
    /// Parses a body. `target` is the header `X-Amz-Target`, which only JSON has.
    pub fn open(target: Option<&str>, body: &[u8]) -> Result<Self, Error> {
        let Some(target) = target else {
            return Self::of_form(body);
        };
        let action = target.strip_prefix("AmazonSQS.").and_then(Action::named);
        let action = action.filter(|action| action.service() == Service::Sqs);
        Ok(Self {
            action: action.ok_or_else(|| unknown_action(target))?,
            params: Params::new(json::parse(body)?, false),
        })
    }

    fn of_form(body: &[u8]) -> Result<Self, Error> {
        let mut params = Params::new(form::parse(body)?, true);
        let Some(name) = params.text("Action")? else {
            let text = "the request names no action; send JSON with the header X-Amz-Target, or a form with \
                        the parameter Action";
            return Err(Error::new(ErrorKind::MissingAction, text));
        };
        for name in COMMON {
            params.take(name);
        }
        let is_sns = params
            .text("Version")?
            .is_some_and(|version| version == SNS_VERSION);
        match Action::named(&name).filter(|action| !is_sns || action.service() == Service::Sns) {
            Some(action) => Ok(Self { action, params }),
            None if is_sns => Err(sns::unserved(&name)),
            None => Err(unknown_action(&name)),
        }
    }

    /// Decodes and checks the parameters. `path` is that of the HTTP request.
    pub fn decode(self, path: &str) -> Result<AnyRequest, Error> {
        match self.action.service() {
            Service::Sqs => decode::request(self.action, self.params, path).map(AnyRequest::Sqs),
            Service::Sns => sns::decode(self.action, self.params).map(AnyRequest::Sns),
            Service::Sts => self.params.finish().map(|()| AnyRequest::GetCallerIdentity),
        }
    }
}

fn unknown_action(name: &str) -> Error {
    let text =
        format!("\"{name:.QUOTED$}\" is not an action of SQS or SNS; other AWS services are not served here");
    Error::new(ErrorKind::InvalidAction, text)
}

impl Protocol {
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::Json => "application/x-amz-json-1.0",
            Self::Query => "text/xml; charset=utf-8",
        }
    }

    pub fn encode(self, action: Action, response: &AnyResponse, request_id: &str) -> Vec<u8> {
        let members = match response {
            AnyResponse::Sqs(response) => encode::members(action, response),
            AnyResponse::Sns(response) => sns::members(action, response),
            AnyResponse::Identity(user) => Some(vec![
                ("Arn", Part::text(names::user_arn(user))),
                ("UserId", Part::text(user)),
                ("Account", Part::text(names::ACCOUNT)),
            ]),
        };
        if self == Self::Json {
            return to_json(&Part::Struct(members.unwrap_or_default()));
        }
        let result = format!("{}Result", action.name());
        let metadata = Part::Struct(vec![("RequestId", Part::text(request_id))]);
        let members = [
            (result.as_str(), members.map_or(Part::Absent, Part::Struct)),
            ("ResponseMetadata", metadata),
        ];
        xml::document(action.service(), &format!("{}Response", action.name()), &members)
    }

    /// Returns an error's body. Its response also needs [`ErrorKind::query_error`] as a header.
    pub fn encode_error(self, service: Service, error: &Error, request_id: &str) -> Vec<u8> {
        let (kind, message) = (error.kind, Part::text(&error.message));
        if self == Self::Json {
            let name = Part::text(format!("com.amazonaws.sqs#{}", kind.type_name()));
            return to_json(&Part::Struct(vec![("__type", name), ("message", message)]));
        }
        let error = Part::Struct(vec![
            ("Type", Part::text(kind.party())),
            ("Code", Part::text(kind.code())),
            ("Message", message),
        ]);
        xml::document(
            service,
            "ErrorResponse",
            &[("Error", error), ("RequestId", Part::text(request_id))],
        )
    }
}

fn to_json(part: &Part<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    json::write(&mut out, part);
    out
}
