package faults

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"
)

// checkOnCall checks that ramctrl sessions shows an open transaction of the primary, and ramctrl logs a line that this
// transaction has logged.
func (s *soak) checkOnCall() error {
	return s.eventually("on-call", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), queryTimeout)
		defer cancel()
		conn, err := pgx.ConnectConfig(ctx, s.Superuser())
		if err != nil {
			return err
		}
		defer closeNow(conn.PgConn())
		marker := rand.Text()
		if _, err := conn.Exec(ctx, "BEGIN; DO $$ BEGIN RAISE LOG '"+marker+"'; END $$"); err != nil {
			return err
		}
		for _, command := range []string{"sessions", "logs"} {
			if r := s.Ctl(command); !strings.Contains(r.Stdout, marker) {
				return fmt.Errorf("ramctrl %s does not show %s: %s", command, marker, r)
			}
		}
		return nil
	})
}
