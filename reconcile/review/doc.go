// Package review groups the packages that describe a change before it is applied: impact declares what each attribute
// can do, lockout finds the clients that could no longer log in, and checklist finds what a spec lacks for production.
// See DESIGN.md.
package review
