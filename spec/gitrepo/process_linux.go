package gitrepo

import "syscall"

// killWithParent makes the kernel kill a child process when this process exits.
func killWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGKILL }
