package guard

import (
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/sys/unix"
)

// watchdogFeedInterval is the interval between writes to the watchdog. Kernel watchdogs have a timeout of 15 to 60 s by
// default, and of at least one second.
const watchdogFeedInterval = 500 * time.Millisecond

// watchdog is a kernel watchdog (Documentation/watchdog/watchdog-api.rst). Once the device is open, the kernel resets
// the machine unless something is written to the device in time. The watchdog deliberately stays armed if the guard is
// killed. Only the guard's loop uses it.
type watchdog struct {
	path   string
	logger zerolog.Logger
	tried  bool
	armed  bool
	fd     int
	// failure is why open has failed.
	failure string
}

// open arms the watchdog. Only the first call has an effect.
func (w *watchdog) open() {
	if w.path == "" || w.tried {
		return
	}
	w.tried = true
	// The loop must never block here, and no child process may inherit the file.
	fd, err := unix.Open(w.path, unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		w.failure = "open " + w.path + ": " + err.Error()
		w.logger.Warn().Err(err).Str("watchdog", w.path).
			Msg("the kernel watchdog cannot be used: a frozen machine will not be reset; load its driver, free it or configure none")
		return
	}
	w.fd, w.armed = fd, true
	w.logger.Info().Str("watchdog", w.path).Msg("kernel watchdog armed")
	w.feed()
}

func (w *watchdog) feed() {
	if w.armed {
		w.write('.')
	}
}

// close disarms the watchdog with the "magic close" character V.
func (w *watchdog) close() {
	if !w.armed {
		return
	}
	w.write('V')
	_ = unix.Close(w.fd)
	w.armed = false
	w.logger.Info().Msg("kernel watchdog disarmed")
}

func (w *watchdog) write(c byte) {
	if _, err := unix.Write(w.fd, []byte{c}); err != nil {
		w.logger.Warn().Err(err).Str("watchdog", w.path).Msg("could not write to the kernel watchdog")
	}
}
