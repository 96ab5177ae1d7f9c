package pace

import "os"

// WithLowDiskPriority runs fn. No server runs on macOS; the function exists so that ramctrl compiles.
func WithLowDiskPriority(fn func() error) error { return fn() }

// ReadOnce has no effect on macOS.
func ReadOnce(*os.File) {}
