//! The web page that shows and manages a cluster.
