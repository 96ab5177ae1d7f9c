// Command ramctrl is the command-line client for PostgreSQL clusters managed by ramd.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/ramhq/ram/cmd/internal/ctl"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := ctl.Main(ctx)
	stop()
	os.Exit(code)
}
