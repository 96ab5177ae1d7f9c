package faults

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/vishvananda/netlink"

	"github.com/ramhq/ram/pg/pgtest/testenv"
	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// withEndpoint returns three nodes with an endpoint that has an address and further lines.
func withEndpoint(address, lines string) cluster.Spec {
	s := threeNodes
	s.Cluster += fmt.Sprintf("  endpoint {\n    address = %q\n%s\n  }\n", address, lines)
	return s
}

// formedWithEndpoint returns a bridged cluster with the role clerk. Its client never checks a neighbor's hardware
// address by itself, so that it depends on announcements.
func formedWithEndpoint(t *testing.T, s cluster.Spec) *Cluster {
	t.Helper()
	Need(t)
	t.Parallel()
	c := NewBridged(t, s, Relaxed)
	c.must(c.Client.space.do(func() (err error) {
		for _, family := range []string{"ipv4", "ipv6"} {
			if err == nil {
				err = os.WriteFile("/proc/sys/net/"+family+"/neigh/"+deviceName+"/delay_first_probe_time", []byte("3600"), 0)
			}
		}
		return err
	}))
	c.Form()
	c.ExecPrimary("CREATE ROLE clerk LOGIN PASSWORD 'secret'; CREATE TABLE sales (client int, row int); GRANT INSERT ON sales TO clerk")
	return c
}

func TestFaultsEndpoint(t *testing.T) {
	c := formedWithEndpoint(t, withEndpoint(VirtualAddress, ""))
	c.Part("the plan checks the subnet and that the address is free", func(*testing.T) {
		defer c.UseSpec(c.base)
		for address, want := range map[string]string{
			"10.78.0.1": "in no subnet", c.Client.Addr.String(): "is in use", "fd77::4": "is in use",
		} {
			c.UseSpec(withEndpoint(address, ""))
			// A probe waits only 0.3 s, and the switch may stall for longer. See "The endpoint"
			// in examples/guides/reference/clients.md.
			c.Until("the plan for "+address+" is rejected with: "+want, func() bool {
				r := c.Ctl("plan", c.ApplyFile(""))
				return r.Code == 1 && strings.Contains(r.Stdout, want)
			})
		}
	})
	c.Part("another address interrupts clients, and so needs an open window", func(t *testing.T) {
		defer c.UseSpec(c.base)
		moved := withEndpoint("fd77::200", "")
		moved.Cluster += fmt.Sprintf("maintenance_window \"rare\" {\nschedule = %q\nduration = \"1h\"\n}\n", cluster.Never)
		c.UseSpec(moved)
		var r cluster.Result
		c.Until("the apply is refused", func() bool { // a probe of the address may fail on a stalled host
			r = c.Ctl("apply", c.ApplyFile(""), "--auto-approve")
			return r.Code == 0 || strings.Contains(r.Stderr, "repeat in a maintenance window")
		})
		cluster.CheckContains(t, r.Stdout, "open connections to "+VirtualAddress, "clients that connect to "+VirtualAddress)
		if r.Code == 0 || strings.Contains(r.Stdout, "No node has to change") || strings.Contains(r.Stdout, "writes continue") {
			t.Fatalf("the plan hides the outage, or was applied: %s", r)
		}
	})
	c.Part("health needs a writable session through the address", func(*testing.T) {
		c.Until("health succeeds", func() bool { return c.Health().Code == 0 })
		c.ExecPrimary("ALTER ROLE ALL SET default_transaction_read_only = on")
		c.AwaitHealthFailure("gets no writable session")
		c.Exec(c.Primary(), "ALTER ROLE ALL RESET default_transaction_read_only")
		c.Until("health succeeds again", func() bool { return c.Health().Code == 0 })
	})
	c.Part("the holder is cut off, and the first announcements are lost", func(*testing.T) {
		loseHolder(c, VirtualAddress, func(old string) {
			c.Net.Cut(old)
			for _, node := range c.Others(old) {
				c.Net.DropBroadcasts(node)
			}
			c.awaitHolder(old)
			for _, node := range c.Others(old) {
				c.Net.Repair(node)
			}
		})
	})
	for _, part := range []struct {
		rule string
		run  func(*Cluster)
	}{
		{"the holder is frozen", func(c *Cluster) {
			loseHolder(c, VirtualAddress, func(old string) { c.HostOf(old).StopAll() })
		}},
		{"the address outlives ramd, but not the next failover", addressOutlivesRamd},
		{"health fails while another host has the address", duplicateAddress},
		{"the command is retried, and does not delay a promotion", endpointCommand},
		{"IPv6 and a name", func(c *Cluster) {
			const address = "fd77::200"
			c.UseSpec(withEndpoint(address, ""))
			c.Apply("")
			c.Until("no host has the previous address", func() bool { return len(c.HostsWith(VirtualAddress)) == 0 })
			loseHolder(c, address, func(old string) { c.Net.Cut(old) })
			c.UseSpec(withEndpoint(address, `names = ["db.example.org"]`))
			c.Apply("")
			closeNow(c.connectToEndpoint(address).PgConn())
		}},
	} {
		c.Part(part.rule, func(t *testing.T) { testenv.Nightly(t); part.run(c) })
	}
}

func TestFaultsPooledEndpoint(t *testing.T) {
	testenv.Nightly(t)
	c := formedWithEndpoint(t, withPoolers(withEndpoint(VirtualAddress, "")))
	c.Part("the address stays in a switchover, and while ramd is stopped", func(t *testing.T) {
		c.awaitStablePrimary()
		holder, conn := c.awaitHolder(), c.connectToEndpoint(VirtualAddress, "--pooled")
		c.CtlOK("switchover", "--auto-approve", "--to", c.Others(holder, c.Primary())[0])
		c.AwaitConverged()
		c.stopRamd(holder)
		time.Sleep(2 * Relaxed.Detect)
		c.Repair()
		c.AwaitConverged()
		if err, now := insertSale(conn, 0, 0), c.awaitHolder(); err != nil || now != holder {
			t.Errorf("the holder was node %s and is node %s; the client's error is %v", holder, now, err)
		}
	})
	c.Part("the holder is a standby and is cut off", func(t *testing.T) {
		primary := c.Primary()
		loseHolder(c, VirtualAddress, func(old string) { c.Net.Cut(old) }, "--pooled")
		if holder := c.awaitHolder(); holder != primary || c.Primary() != primary {
			t.Errorf("the holder is node %s and the primary node %s, want node %s", holder, c.Primary(), primary)
		}
	})
	c.Part("the holder is the primary and is frozen", func(*testing.T) {
		loseHolder(c, VirtualAddress, func(old string) { c.HostOf(old).StopAll() }, "--pooled")
	})
}

// loseHolder injects a fault while a client without timeouts or keepalives waits for a result. The wait must end, the
// endpoint must accept writes again, and the old holder must lose the address without being repaired.
func loseHolder(c *Cluster, address string, inject func(old string), dsnFlags ...string) {
	c.T().Helper()
	primary, old := c.awaitStablePrimary(), c.awaitHolder()
	failed := c.startSleep(primary, c.connectToEndpoint(address, dsnFlags...))
	time.Sleep(2 * time.Second) // the offset of the fault: the holder's heartbeats have listed the connection
	inject(old)
	select {
	case <-failed:
	case <-time.After(cluster.Timeout):
		c.T().Fatalf("the client still waits for node %s\n%s", old, c.Dump())
	}
	holder := c.awaitHolder(old)
	closeNow(c.connectToEndpoint(address, dsnFlags...).PgConn())
	c.Until("only the new holder has the address", func() bool { return slices.Equal(c.HostsWith(address), []string{holder}) })
	c.Repair()
	c.AwaitConverged()
}

func addressOutlivesRamd(c *Cluster) {
	old := c.awaitStablePrimary()
	conn := c.connectToEndpoint(VirtualAddress)
	c.stopRamd(old)
	time.Sleep(25 * time.Second) // longer than the lease, and than the lifetime that the address gets when ramd exits
	if hosts := c.HostsWith(VirtualAddress); !slices.Equal(hosts, []string{old}) {
		c.T().Fatalf("the hosts %q have the address while the ramd of node %s is stopped", hosts, old)
	}
	c.Repair()
	c.awaitStablePrimary()
	c.must(insertSale(conn, 0, 0))
	c.Until("the keeper exits", func() bool { return c.HostOf(old).Signal(0, "keep-address") == 0 })

	c.stopRamd(old)
	c.Net.Cut(old)
	holder := c.awaitHolder(old)
	c.Net.Heal() // PostgreSQL still runs on the old primary
	c.Until("only the new holder has the address", func() bool { return slices.Equal(c.HostsWith(VirtualAddress), []string{holder}) })
	c.Repair()
	c.AwaitConverged()
}

func duplicateAddress(c *Cluster) {
	c.awaitHolder()
	change := func(f func(netlink.Link, *netlink.Addr) error) {
		c.must(c.Client.space.do(func() error {
			device, err := netlink.LinkByName(deviceName)
			if err != nil {
				return err
			}
			return f(device, &netlink.Addr{IPNet: netlink.NewIPNet(net.ParseIP(VirtualAddress))})
		}))
	}
	change(netlink.AddrAdd)
	c.Until("health names the other host", func() bool {
		r := c.Health()
		return r.Code == 1 && strings.Contains(r.String(), hardwareAddress(c.Client.Addr).String())
	})
	change(netlink.AddrDel)
	c.awaitHolder()
}

func endpointCommand(c *Cluster) {
	dir := c.clientFile("command")
	c.must(os.Mkdir(dir, 0o777))
	c.must(os.Chmod(dir, 0o777))
	program, allowed := filepath.Join(dir, "move"), filepath.Join(dir, "allowed")
	c.must(testenv.WriteProgram(program, []byte("#!/bin/sh -e\ntest -e "+allowed+"\n"+
		`echo "$RAM_TERM $RAM_NODE $RAM_HOST $RAM_ADDRESS" >`+dir+"/moved\n")))
	c.UseSpec(withEndpoint(VirtualAddress, fmt.Sprintf("command = [%q]", program)))
	c.Apply("")
	c.awaitStablePrimary()
	c.CtlOK("switchover", "--auto-approve")
	var now status.Status
	c.Until("the command fails on the new primary", func() bool {
		now, _ = c.Status()
		return now.Endpoint != nil && now.Endpoint.Holder == now.Primary && now.Endpoint.Command == state.CommandFailing
	})
	c.Until("health names the command", func() bool {
		r := c.Health()
		return r.Code == 1 && strings.Contains(r.String(), "its command fails on node "+now.Primary)
	})
	c.must(os.WriteFile(allowed, nil, 0o644))
	c.awaitHolder()
	moved, err := os.ReadFile(filepath.Join(dir, "moved"))
	if want := fmt.Sprintln(now.Term, now.Primary, c.Host(now.Primary), VirtualAddress); err != nil || string(moved) != want {
		c.T().Errorf("the command received %q (%v), want %q", moved, err, want)
	}
}

// awaitHolder waits until a node other than the given ones serves the endpoint, and returns it.
func (c *Cluster) awaitHolder(except ...string) (holder string) {
	c.T().Helper()
	c.Until("a node serves the endpoint", func() bool {
		s, ok := c.Status()
		if !ok || s.Endpoint == nil {
			return false
		}
		holder = s.Endpoint.Holder
		return s.Endpoint.Problem == "" && !slices.Contains(except, holder)
	})
	return holder
}

// connectToEndpoint waits until clerk has written through the endpoint, with the string from ramctrl connect dsn and
// verified TLS, and returns the connection, which has no keepalives. The string's only host is resolved to address.
func (c *Cluster) connectToEndpoint(address string, dsnFlags ...string) (conn *pgx.Conn) {
	c.T().Helper()
	args := []string{"dsn", "--driver", "pgx", "--user", "clerk", "--token-file", c.TokenFile("a")}
	dsn := strings.TrimSpace(c.CtlOK(append(args, dsnFlags...)...))
	config, err := pgx.ParseConfig(dsn)
	c.must(err)
	if host, err := netip.ParseAddr(config.Host); err == nil && host.String() != address || len(config.Fallbacks) > 0 ||
		!strings.Contains(dsn, "sslmode=verify-full") {
		c.T().Fatalf("%s does not verify the endpoint %s", dsn, address)
	}
	config.Password = "secret"
	config.LookupFunc = func(context.Context, string) ([]string, error) { return []string{address}, nil }
	config.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := c.Client.Dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		c.T().Cleanup(func() { conn.Close() })
		return conn, conn.(*net.TCPConn).SetKeepAlive(false)
	}
	c.Until("the endpoint accepts a write", func() bool {
		if conn, err = pgx.ConnectConfig(c.T().Context(), config); err == nil {
			err = insertSale(conn, 0, 0)
		}
		return err == nil
	})
	return conn
}
