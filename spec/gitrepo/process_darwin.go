package gitrepo

import "syscall"

// killWithParent does nothing, because macOS has no parent-death signal. Only ramctrl runs there, whose Git commands
// read a local repository and end without a signal.
func killWithParent(*syscall.SysProcAttr) {}
