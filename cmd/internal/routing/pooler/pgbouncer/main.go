package pgbouncer

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/rs/zerolog"

	"github.com/ramhq/ram/pg/base/flock"
	"github.com/ramhq/ram/pg/base/socket"
	"github.com/ramhq/ram/pg/base/strictjson"
	"github.com/ramhq/ram/pg/base/sysuser"
)

// Main supervises PgBouncer and returns the exit code of the process. It reads its Settings as JSON from in, and writes
// one line to out when it is ready for requests or has failed to start. It runs as PostgreSQL's system user.
func Main(in io.Reader, out, logs io.Writer) int {
	log := zerolog.New(logs).With().Timestamp().Int("pooler", os.Getpid()).Logger()
	err := run(in, out, logs, log)
	if err != nil {
		log.Error().Err(err).Msg("the pooler did not start")
		writeLine(out, Response{Error: err.Error()})
		return 1
	}
	return 0
}

func run(in io.Reader, out, logs io.Writer, log zerolog.Logger) error {
	var s Settings // ramd soon sends them again, and the response reports unknown fields
	if err := json.NewDecoder(in).Decode(&s); err != nil {
		return fmt.Errorf("read the settings: %w", err)
	}
	syscall.Umask(0o077)
	signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	raiseFileLimit()
	if err := os.MkdirAll(s.Config.Dir, 0o700); err != nil {
		return err
	}
	lock, err := lockDir(s.Config.Dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	listener, err := socket.Listen(SocketPath(s.Config.Dir), sysuser.User{})
	if err != nil {
		return err
	}
	defer listener.Close()
	p := newProcess(s, logs, log)
	var work sync.WaitGroup
	// With a hook, the poolers are external, and no PgBouncer runs.
	if p.hook == nil {
		work.Go(func() { p.bouncer.run(ctx, p.commandLine) })
		work.Go(func() { p.keepRefreshed(ctx) })
	}
	go serve(ctx, listener, func(r request) Response {
		if r.Op == opStop {
			stop()
			work.Wait()
			return Response{}
		}
		return p.execute(ctx, r)
	})
	writeLine(out, Response{})
	log.Info().Str("server", p.target.Node).Bool("hook", p.hook != nil).Msg("the pooler supervisor has started")
	<-ctx.Done()
	work.Wait()
	p.close()
	time.Sleep(10 * time.Millisecond) // let the response to opStop be sent
	return nil
}

// raiseFileLimit raises this process's limit on open files to the hard limit. PgBouncer inherits the limit, and can
// then have as many connections as the host allows.
func raiseFileLimit() {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) == nil {
		limit.Cur = limit.Max
		_ = syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit)
	}
}

var errBusy = errors.New("another process runs PgBouncer in this directory")

// lockDir takes the lock that allows only one supervisor per directory. It is released when the process exits.
func lockDir(dir string) (*os.File, error) {
	lock, err := os.OpenFile(filepath.Join(dir, "pooler.lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	if err := flock.Lock(lock, 0); err != nil {
		lock.Close()
		return nil, fmt.Errorf("%w: %s", errBusy, dir)
	}
	return lock, nil
}

// serve handles one request per connection until the listener is closed.
func serve(ctx context.Context, listener net.Listener, handle func(request) Response) {
	for {
		conn, err := listener.Accept()
		if errors.Is(err, net.ErrClosed) || ctx.Err() != nil {
			return
		}
		if err != nil { // a temporary error, such as too many open files
			time.Sleep(restartDelay)
			continue
		}
		go func() {
			defer conn.Close()
			line, err := bufio.NewReader(conn).ReadBytes('\n')
			if err != nil {
				return
			}
			var r request
			ignored, err := strictjson.DecodeMessage(line, &r)
			if err != nil {
				writeLine(conn, Response{Error: err.Error()})
				return
			}
			resp := handle(r)
			resp.Status.Ignored = ignored
			writeLine(conn, resp)
		}()
	}
}

// writeLine ignores errors, because the reader may have exited.
func writeLine(w io.Writer, r Response) { _ = json.NewEncoder(w).Encode(r) }
