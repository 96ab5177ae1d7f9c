// Package s3server runs a real S3 server for tests. It is a pinned version of versitygw, built from source through the
// Go module proxy, which listens on 127.0.0.1 and stores objects in a temporary directory.
//
// The first use on a machine builds the binary, which takes about two minutes of CPU time, and stores it in the user's
// cache directory. Tests that need the server are skipped with -short.
package s3server
