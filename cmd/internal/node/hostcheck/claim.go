package hostcheck

import (
	"context"
	"errors"

	"github.com/ramhq/ram/pg"
	"github.com/ramhq/ram/pg/backup/wal"
)

// CheckClaim returns the reason why the history of the local primary conflicts with the named repository, or an empty
// string. server is the latest observation of that primary. CheckClaim returns an error if it cannot compare the two.
func (ck *Checker) CheckClaim(ctx context.Context, name string, server pg.Server) (blocker string, err error) {
	if server.State != pg.ServerRunning || server.Recovery {
		return "", errors.New("PostgreSQL is not running as a primary")
	}
	user, err := ck.server.PostgresUser()
	if err != nil {
		return "", err
	}
	repository, err := ck.env.Repositories.Open(ctx, name)
	if err != nil {
		return "", err
	}
	defer repository.Close()
	claimant := wal.Claimant{Dir: ck.server.WALDir(), User: user, Timeline: server.Timeline, LSN: server.LSN}
	if err = wal.CheckClaim(ctx, repository, claimant); errors.Is(err, wal.ErrDiverged) {
		return err.Error(), nil
	}
	return "", err
}
