//! Requests and renews the token that authenticates requests. The [`Caller`](crate::call::Caller) adds the token to
//! the headers of each request.

use crate::method::Method;
use crate::transport::{Connection, decode, encode};
use crate::{Config, Error, Result};
use api::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};
use http::{HeaderMap, HeaderValue};
use parking_lot::RwLock;
use std::fmt;
use std::sync::Arc;
use tokio::sync::Mutex;

const AUTHENTICATE: Method = Method::repeatable("/etcdserverpb.Auth/Authenticate");

/// The token that was sent with a request; `None` if the request had no token.
pub(crate) type SentToken = Option<Arc<HeaderValue>>;

/// The credentials of a user, and the current token.
pub(crate) struct Login {
    /// `None` if the client is anonymous, or was configured with a fixed token.
    credentials: Option<AuthenticateRequest>,
    token: RwLock<Token>,
    /// Held during a login, so that concurrent callers wait for its token instead of logging in too.
    login_lock: Mutex<()>,
}

/// Omits the password and the token.
impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let user = self.credentials.as_ref().map(|credentials| &credentials.name);
        f.debug_struct("Login").field("user", &user).finish_non_exhaustive()
    }
}

#[derive(Clone)]
enum Token {
    /// Requests have no token: the client has neither a user nor a fixed token, or authentication is disabled.
    NotNeeded,
    /// The client must log in before the next request.
    LoginNeeded,
    /// The token that requests send. It may have expired at the server.
    Present(Arc<HeaderValue>),
}

impl Login {
    pub(crate) fn new(config: &Config) -> Result<Login> {
        let token = match (&config.user, &config.token) {
            (Some(_), Some(_)) => {
                let text = "a token and a user are set: use only one of them";
                return Err(Error::Invalid(text.to_owned()));
            }
            (Some(_), None) => Token::LoginNeeded,
            (None, Some(token)) => {
                let text = "the token contains invalid characters";
                let token = HeaderValue::from_str(token.trim());
                Token::Present(Arc::new(token.map_err(|_| Error::Invalid(text.to_owned()))?))
            }
            (None, None) => Token::NotNeeded,
        };
        let credentials = config.user.clone();
        let credentials =
            credentials.map(|(name, password)| AuthenticateRequest { name, password });
        Ok(Login { credentials, token: RwLock::new(token), login_lock: Mutex::default() })
    }

    fn current(&self) -> Token {
        self.token.read().clone()
    }

    fn set(&self, token: Token) {
        *self.token.write() = token;
    }

    /// Returns the token for a request. If the client must log in first, sends an `Authenticate` request with `headers`
    /// on `connection`.
    pub(crate) async fn token(
        &self,
        connection: &Connection,
        headers: &HeaderMap,
    ) -> Result<SentToken> {
        match self.current() {
            Token::NotNeeded => return Ok(None),
            Token::Present(token) => return Ok(Some(token)),
            Token::LoginNeeded => {}
        }
        let _guard = self.login_lock.lock().await;
        let credentials = self.credentials.as_ref();
        let credentials = credentials.expect("only a client with a user lacks a token");
        // Another caller may have logged in while this one waited for the lock.
        match self.current() {
            Token::NotNeeded => return Ok(None),
            Token::Present(token) => return Ok(Some(token)),
            Token::LoginNeeded => {}
        }
        let frame = encode(credentials)?;
        let response = connection.unary(AUTHENTICATE.path, headers.clone(), frame).await;
        let token = match response.map_err(|failure| failure.error) {
            Ok(response) => decode::<AuthenticateResponse>(response)?.token,
            // Authentication is disabled, so requests need no token.
            Err(Error::Refused(api::Error::AuthNotEnabled)) => {
                self.set(Token::NotNeeded);
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let token = HeaderValue::try_from(token).map_err(|_| {
            let message = "the token from the server contains invalid characters".to_owned();
            Error::Other { code: api::Code::Internal, message }
        })?;
        let token = Arc::new(token);
        self.set(Token::Present(Arc::clone(&token)));
        Ok(Some(token))
    }

    /// Returns true if the client can log in again for a new token.
    pub(crate) fn can_renew(&self) -> bool {
        self.credentials.is_some()
    }

    /// Returns true if the client has neither a user nor a token.
    pub(crate) fn is_anonymous(&self) -> bool {
        self.credentials.is_none() && matches!(self.current(), Token::NotNeeded)
    }

    /// Discards the token that a rejected request has sent, so that the next request logs in again. Has no effect if
    /// another login has replaced that token already. Call it only if [`Self::can_renew`] is true.
    pub(crate) fn discard(&self, sent: &SentToken) {
        let mut token = self.token.write();
        let is_current = match (&*token, sent) {
            (Token::Present(current), Some(sent)) => Arc::ptr_eq(current, sent),
            // Authentication was disabled at the last login, and was enabled afterwards.
            (Token::NotNeeded, None) => true,
            _ => false,
        };
        if is_current {
            *token = Token::LoginNeeded;
        }
    }

    /// Discards the current token, whichever it is. Call it only if [`Self::can_renew`] is true.
    pub(crate) fn discard_current(&self) {
        self.set(Token::LoginNeeded);
    }
}
