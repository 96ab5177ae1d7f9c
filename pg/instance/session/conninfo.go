package session

import (
	"context"
	"maps"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/ramhq/ram/pg"
)

// ParseConninfo is like pgx.ParseConfig, but also supports the addresses of pg.Conninfo.SetAddresses. pgx would send
// hostaddr to the server as a setting.
func ParseConninfo(c pg.Conninfo) (*pgx.ConnConfig, error) {
	addresses := c["hostaddr"]
	if addresses == "" {
		return pgx.ParseConfig(c.String())
	}
	c = maps.Clone(c)
	delete(c, "hostaddr")
	c["host"], _, _ = strings.Cut(c["host"], ",")
	config, err := pgx.ParseConfig(c.String())
	if err != nil {
		return nil, err
	}
	config.LookupFunc = func(context.Context, string) ([]string, error) { return strings.Split(addresses, ","), nil }
	return config, nil
}
