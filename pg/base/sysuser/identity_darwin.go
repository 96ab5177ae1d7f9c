package sysuser

import "fmt"

// Do runs fn if this process already runs as the user. Otherwise it returns an error, because only Linux can change the
// identity of a single thread.
func (u User) Do(fn func() error) error {
	if u.Other {
		return fmt.Errorf("acting as system user %s needs Linux: run the command as that user", u.Name)
	}
	return fn()
}

// AsPeer is like Do, for a function that connects to a Unix socket.
func (u User) AsPeer(fn func() error) error { return u.Do(fn) }
