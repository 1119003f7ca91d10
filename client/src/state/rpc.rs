//! The closures with which a call to the masters is sent, and sent again after a failure.

/// `rpc!(files.look(request))` sends a copy of `request` to each master that it is called with. `rpc!(stat(request))`
/// uses the service `Master`.
macro_rules! rpc {
    ($($name:ident).+($request:expr)) => {
        |master| $crate::state::rpc::send!(master, $($name).+, $request.clone())
    };
}

/// Like `rpc!`, for a change: the closure also takes the request id, and puts it into the copy's field `request`.
macro_rules! change_rpc {
    ($($name:ident).+($request:expr)) => {
        |master, id| {
            let mut request = $request.clone();
            request.request = Some(id);
            $crate::state::rpc::send!(master, $($name).+, request)
        }
    };
}

macro_rules! send {
    ($master:ident, $service:ident.$method:ident, $request:expr) => {{
        let (master, request): (gfs_transport::leader::Master, _) = ($master, $request);
        async move { master.$service().$method(request).await }
    }};
    ($master:ident, $method:ident, $request:expr) => {{
        let (mut master, request): (gfs_transport::leader::Master, _) = ($master, $request);
        async move { master.$method(request).await }
    }};
}

pub(crate) use {change_rpc, rpc, send};
