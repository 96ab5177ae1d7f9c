package transport

import (
	"context"
	"errors"
	"net/netip"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/rs/zerolog"
)

func TestResolverKeepsLastAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "addresses.json")
		r := OpenResolver(zerolog.Nop(), file)
		respond := func(texts ...string) {
			r.lookup = func(context.Context, string) (addrs []netip.Addr, _ error) {
				for _, text := range texts {
					addrs = append(addrs, netip.MustParseAddr(text))
				}
				if len(addrs) == 0 {
					return nil, errors.New("no such host")
				}
				return addrs, nil
			}
		}
		check := func(rule string, failing bool, want ...string) {
			t.Helper()
			if diff := cmp.Diff(want, r.Expand(t.Context(), "db:1")); diff != "" || r.Failing("db") != failing {
				t.Errorf("%s: failing is %t (-want +got):\n%s", rule, r.Failing("db"), diff)
			}
		}
		respond()
		check("an unknown name is left to the caller", true, "db:1")
		respond("fd00::1", "::ffff:10.0.0.1", "10.0.0.2")
		check("IPv4 comes first", false, "10.0.0.1:1", "10.0.0.2:1", "[fd00::1]:1")
		respond("10.0.0.2", "10.0.0.1", "fd00::1")
		check("a new order is no change", false, "10.0.0.1:1", "10.0.0.2:1", "[fd00::1]:1")
		respond("10.0.0.3")
		check("a new address replaces the old ones", false, "10.0.0.3:1")
		respond()
		check("a negative response keeps the address", true, "10.0.0.3:1")

		if _, err := r.Update(t.Context(), []string{"db"}, nil); err != nil {
			t.Error(err)
		}
		r = OpenResolver(zerolog.Nop(), file)
		r.lookup = func(ctx context.Context, _ string) ([]netip.Addr, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		check("a restarted process has the address without a response", false, "10.0.0.3:1")
		time.Sleep(slowLookup)
		check("a slow lookup is failing", true, "10.0.0.3:1")
		time.Sleep(LookupTimeout)
	})
}
