// Package session logs in to the local PostgreSQL server as a superuser, reads its rules of client authentication, and
// creates and checks the password verifiers that PostgreSQL stores.
package session
