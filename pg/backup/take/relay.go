package take

import (
	"archive/tar"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/rs/zerolog"
	"golang.org/x/sync/errgroup"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/delta"
)

// RelayOptions are the options of Relay.
type RelayOptions struct {
	delta.Request
	// Source contains the server's host, port and user, and any other libpq options except the password.
	Source   pg.Conninfo
	Password string
	// Workers is as in Options.
	Workers int
	Logger  zerolog.Logger
}

// Relay takes a base backup of a server, and sends it with its WAL to a node that runs delta.Receive. Like
// pg_basebackup, it uses one replication connection for the files and one for the WAL. It closes the stream. It returns
// an error if the server's system identifier is not o.SystemID, or if the backup or the transfer fails; the error is
// also sent to the receiver.
func Relay(ctx context.Context, stream io.ReadWriteCloser, o RelayOptions) error {
	// The application name must not be the name of a node. The WAL connection reports flush positions, so the server
	// would count it as that node's synchronous standby. That is unsafe, because the WAL is discarded if the clone
	// fails.
	o.Source = maps.Clone(o.Source)
	o.Source["application_name"] = "ramd clone"
	o.Source["wal_sender_timeout"] = "0" // a slow receiver delays the replies; package delta detects a lost receiver
	return delta.Send(ctx, stream, cmp.Or(o.Workers, defaultWorkers()), func(ctx context.Context, to *delta.Sender) error {
		err := o.relay(ctx, to)
		if hasSQLState(err, dataCorrupted) {
			return fmt.Errorf("%w; the source has damaged pages: see its log, and switch over to another node", err)
		}
		return err
	})
}

// dataCorrupted is an SQLSTATE; see https://www.postgresql.org/docs/current/errcodes-appendix.html.
const dataCorrupted = "XX001"

func hasSQLState(err error, code string) bool {
	serverError, ok := errors.AsType[*pgconn.PgError](err)
	return ok && serverError.Code == code
}

// relay sends the files and the WAL concurrently. The WAL stream ends once the end of the backup is known and reached.
func (o RelayOptions) relay(ctx context.Context, to *delta.Sender) error {
	src, err := connect(ctx, o.Source, o.Password)
	if err != nil {
		return err
	}
	defer src.close()
	if src.systemID != o.SystemID {
		return fmt.Errorf("the source has the system identifier %s, not %s", src.systemID, o.SystemID)
	}
	if o.Slot == "" {
		// The receiver has no slot on this server, so a temporary one retains the WAL during the backup.
		if err := src.createSlot(ctx); err != nil {
			return err
		}
	}
	group, ctx := errgroup.WithContext(ctx)
	backup, err := src.startBackup(ctx, baseBackupCommand(src.major, "ram clone", o.MaxRate), o.Logger)
	if err != nil {
		return fmt.Errorf("begin the base backup: %w", err)
	}
	start, err := backup.begin()
	if err != nil {
		return err
	}
	if err := to.Begin(headerOf(backup.tablespaces)); err != nil {
		return err
	}
	wal := newWALRelay(ctx, start, src.segmentSize)
	group.Go(func() error { return to.Write(func(w *delta.Writer) error { return wal.run(o, w) }) })
	group.Go(func() error {
		if err := to.Write(func(w *delta.Writer) error { return relayArchives(backup, w) }); err != nil {
			return err
		}
		stop, err := backup.end()
		if err != nil {
			return err
		}
		if stop.timeline != start.timeline {
			return errTimelineChanged
		}
		wal.stopAt(stop.lsn)
		src.terminate()
		return nil
	})
	return group.Wait()
}

// isLinked reports whether a tablespace is outside the data directory. In-place tablespaces have relative locations.
func (t tablespace) isLinked() bool { return strings.HasPrefix(t.location, "/") }

func headerOf(tablespaces []tablespace) delta.Header {
	h := delta.Header{Tablespaces: map[uint32]string{}}
	for _, t := range tablespaces {
		h.Size += t.size
		if t.isLinked() {
			h.Tablespaces[t.oid] = t.location
		}
	}
	return h
}

// relayArchives writes the content of all archives of a backup.
func relayArchives(backup *stream, w *delta.Writer) error {
	for range backup.tablespaces {
		kind, t, err := backup.next()
		if err != nil {
			return err
		}
		if kind != contentArchive {
			return errors.New("the server sent fewer archives than it had announced")
		}
		if err := relayArchive(backup, t, w); err != nil {
			return err
		}
		// Consume the padding after the end of the tar archive, so that the stream is at the next message.
		if _, err := io.Copy(io.Discard, backup); err != nil {
			return err
		}
	}
	return nil
}

// relayArchive writes the directories and files of a tar archive. It skips the archive's only other entries, the links
// to tablespaces, because the receiver creates those links itself.
func relayArchive(from io.Reader, t tablespace, w *delta.Writer) error {
	root := ""
	if t.oid != 0 {
		root = delta.TablespacePath(t.oid)
	}
	if t.oid != 0 && !t.isLinked() {
		// The receiver creates only the directories of linked tablespaces, and the archive has no entry for its root.
		if err := w.Dir(root, 0o700); err != nil {
			return err
		}
	}
	for archive := tar.NewReader(from); ; {
		h, err := archive.Next()
		switch {
		case err == io.EOF: // not errors.Is: a lost connection wraps io.EOF
			return nil
		case err != nil:
		case h.Typeflag == tar.TypeDir:
			err = w.Dir(path.Join(root, h.Name), h.FileInfo().Mode().Perm())
		case h.Typeflag == tar.TypeReg:
			err = relayFile(path.Join(root, h.Name), h, archive, w)
		}
		if err != nil {
			return err
		}
	}
}

func relayFile(name string, h *tar.Header, content io.Reader, w *delta.Writer) error {
	content, err := checkControlFile(name, content)
	if err != nil {
		return err
	}
	return w.File(name, h.FileInfo().Mode().Perm(), h.Size, content)
}
