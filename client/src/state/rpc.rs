//! The closures with which a call to the masters is sent, and sent again after a failure.

/// `rpc!(files.look(request))` sends a copy of `request` to each master that it is called with. `rpc!(stat(request))`
/// uses the service `Master`.
macro_rules! rpc {
    ($($name:ident).+($request:expr)) => {
        |master| send!(master, $($name).+, $request.clone())
    };
}

/// Like `rpc!`, for a change: the closure also takes the request id, and puts it into the copy's field `request`.
macro_rules! change_rpc {
    ($($name:ident).+($request:expr)) => {
        |master, id| {
            let mut request = $request.clone();
            request.request = Some(id);
            send!(master, $($name).+, request)
        }
    };
}

/// Methods of `MasterGroup` that only send one request, with the method that is named first, and return its reply or one
/// field of it.
macro_rules! requests {
    ($ask:ident: $(
        $name:ident($($argument:ident: $type:ty),*) -> $output:ty =
            $service:ident.$method:ident($request:expr) $(.$field:ident)?;
    )*) => {$(
        #[gfs_transport::boxed]
        pub(crate) async fn $name(&self, $($argument: $type),*) -> Result<$output> {
            let request = $request;
            self.$ask(rpc!($service.$method(request))).await $(.map(|reply| reply.$field))?
        }
    )*};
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
