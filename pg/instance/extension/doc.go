// Package extension updates an extension without losing the privileges on its objects.
//
// An update script may drop an object and create it again, which discards its privileges and its owner. A script may
// also change privileges deliberately, for example to close a vulnerability, so the old ones cannot simply be restored.
// This package keeps the *manual changes*: the difference between the privileges of an object and its *initial*
// privileges, which the extension's scripts have set. pg_dump makes the same distinction.
//
// A *member* is an object that belongs to an extension. Its *successor* is the object that takes its place after an
// update.
//
// See https://www.postgresql.org/docs/current/catalog-pg-init-privs.html.
package extension
