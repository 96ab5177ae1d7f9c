// Package program locates PostgreSQL's programs and runs them as PostgreSQL's system user.
package program
