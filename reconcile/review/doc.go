// Package review groups the packages that describe a change before it is applied: routine lists the changes that need no
// approval, impact names effects, lockout finds the clients that could no longer log in, and checklist finds what a spec
// lacks for production. See DESIGN.md.
package review
