package archive

import (
	"context"
	"time"

	"github.com/ramhq/ram/cmd/internal/node/local"
	"github.com/ramhq/ram/pg/backup/wal"
	"github.com/ramhq/ram/reconcile/config/pgconf"
)

// backlogInterval is the time between two listings of the files that wait to be archived.
const backlogInterval = time.Second

// backlogCheck measures the WAL that waits to be archived. Its subject is the WAL service.
type backlogCheck = local.Check[*walService, wal.Backlog]

func newBacklogCheck(ar *Archive) *backlogCheck {
	return local.NewCheck(local.CheckConfig[*walService, wal.Backlog]{
		Name: "the WAL that waits to be archived", Log: ar.archiveLog, Interval: backlogInterval,
		Subject: func() (*walService, bool) {
			service := ar.service.Load()
			return service, service != nil && service.hasArchiver()
		},
		Measure: func(_ context.Context, service *walService, _ wal.Backlog) (wal.Backlog, error) {
			return service.archiver.Backlog(), nil
		},
	})
}

// hasArchiver reports whether ramd or another tool archives the server's WAL.
func (s *walService) hasArchiver() bool { return s.repository() != "" || s.hasExternalArchiver() }

func (s *walService) hasExternalArchiver() bool {
	return pgconf.HasExternalArchiver(s.repositories.Record().Assignments[s.archive.env.Node])
}

// latestBacklog returns the latest measurement of the backlog.
func (ar *Archive) latestBacklog() wal.Backlog {
	latest := ar.backlog.Latest()
	backlog := latest.Value
	if backlog.Files > 0 {
		backlog.Oldest += latest.Age() // the file keeps waiting while a stalled disk delays the next listing
	}
	return backlog
}
