//! The dashboard's routes.

use quorate_runtime::cluster::users::{ADMIN, STATUS};

quorate_contracts::admin_routes! {
    pub(crate) const ROUTES;
    /// The dashboard.
    ROOT = GET "/", User, Status;
    /// The dashboard.
    INDEX = GET "/dashboard", User, Status;
    /// The cluster's sessions, and the clients of every node.
    ALL_CLIENTS = GET "/dashboard/clients/all", Grant(STATUS), Status;

    LOGIN_PAGE = GET "/dashboard/login", Nothing, Status;
    LOGIN_SCRIPT = GET "/dashboard/login.js", Nothing, Status;
    STYLE = GET "/dashboard/style.css", Nothing, Status;
    // Gives a session's cookie and key for a token, a certificate or a link's code.
    LOG_IN = POST "/dashboard/session", User, Change;
    LOG_OUT = POST "/dashboard/logout", Nothing, Change;
    // Redirects an admin to the dashboard, and other browsers to the login.
    SIGN_IN = GET "/dashboard/sign-in", Grant(ADMIN), Secret;
    RIGHTS = GET "/dashboard/me", User, Status;

    FILE = GET "/dashboard/{file}", User, Status;
    PLAYER = GET "/dashboard/player", Grant(STATUS), Status;
    STREAM = GET "/dashboard/stream", Grant(STATUS), Status;
    HISTORY = GET "/dashboard/history/{step_ms}/{steps}", Grant(STATUS), Status;
    SETTINGS = GET "/dashboard/settings", Grant(STATUS), Status;
    AUDIT = GET "/dashboard/audit/{through_ms}", Grant(ADMIN), Read;
    EDIT = POST "/dashboard/edits", Grant(ADMIN), Change;
}
