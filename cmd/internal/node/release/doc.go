// Package release hands the local server over to the host or to Patroni, and removes ram's roles, slots and files. A
// release can be resumed after any interruption, and is rolled back if the server does not start without ram.
package release
