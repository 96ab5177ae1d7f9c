package faults

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ramhq/ram/reconcile/monitor/status"
	"github.com/ramhq/ram/testscripts/harness/cluster"
)

// clientsAreRestricted sets api.allow to the addresses of the test's client and a monitoring system. Other clients must
// be rejected. The nodes must keep working, although their own addresses are not listed.
func clientsAreRestricted(c *Cluster) {
	c.T().Helper()
	monitoring, untrusted := c.newClient("monitoring", 201), c.newClient("untrusted", 202)
	defer monitoring.Close()
	defer untrusted.Close()
	primary := c.awaitStablePrimary()
	untrusted.want(c, primary, "8080/primary", http.StatusOK)

	plain := &http.Client{Transport: &http.Transport{DialContext: c.Client.Dial, DisableKeepAlives: true}}
	err := cluster.Request(c.T().Context(), plain, c.Token(), http.MethodGet,
		"http://"+c.Addr(primary)+"/api/v1/status", nil, nil)
	if err == nil || !strings.Contains(err.Error(), "403 Forbidden: token admin.token was sent over the network in clear text") {
		c.T().Errorf("a token in clear text: %v", err)
	}

	limited := c.base
	limited.Cluster += fmt.Sprintf("  api {\n    allow = [%q]\n    rate_limit = 100\n  }\n", monitoring.Addr)
	c.UseSpec(limited)
	r := c.Ctl("plan", c.ApplyFile(""))
	if !strings.Contains(r.Stdout, "this spec blocks your own address, "+c.Client.Addr.String()) {
		c.T().Errorf("plan does not warn the operator who locks themselves out: %s", r)
	}
	limited.Cluster = strings.Replace(limited.Cluster, "allow = [", fmt.Sprintf("allow = [%q, ", c.Client.Addr), 1)
	c.UseSpec(limited)
	if r := c.Ctl("plan", c.ApplyFile("")); strings.Contains(r.Stdout, "blocks your own address") {
		c.T().Errorf("plan warns an operator whose address is allowed: %s", r)
	}
	c.Apply("")
	for _, node := range c.Nodes() {
		untrusted.await(c, node, "8080/liveness", http.StatusForbidden)
		for _, path := range []string{"8080/primary", "8080/api/v1/status", "9090/metrics"} {
			untrusted.want(c, node, path, http.StatusForbidden)
		}
		monitoring.want(c, node, "8080/liveness", http.StatusOK)
		monitoring.want(c, node, "9090/metrics", http.StatusOK)
	}
	monitoring.exceedLimit(c, primary)

	old := c.awaitStablePrimary()
	watch := c.Watch(Pace{})
	c.AwaitAcknowledged(watch.Writer, 20)
	c.Net.Cut(old)
	c.AwaitNewPrimary(old)
	c.AwaitAcknowledged(watch.Writer, 20)
	c.Repair()
	watch.Check()

	isolated := c.Others(c.awaitStablePrimary())[0]
	c.Kill9(isolated)
	c.Net.Split([]string{isolated}, c.Others(isolated))
	c.Start(isolated) // its spec file is from before the change
	untrusted.want(c, isolated, "8080/liveness", http.StatusForbidden)
	c.Repair()

	c.UseSpec(c.base)
	c.Apply("")
	untrusted.await(c, primary, "8080/liveness", http.StatusOK)
}

// replaceClusterKey rotates the cluster key host by host, following the instructions in the status, until the old key
// is gone.
func replaceClusterKey(c *Cluster) {
	c.T().Helper()
	awaitKeyWarning := func(want string) {
		c.T().Helper()
		c.Until("the status of the cluster key is: "+want, func() bool {
			s, ok := c.Status()
			warnings := strings.Join(s.Warnings, "; ")
			return ok && (want == "" && !strings.Contains(warnings, "cluster key") ||
				want != "" && strings.Contains(warnings, want))
		})
	}
	c.awaitStablePrimary()
	awaitKeyWarning("")
	c.CtlOK("keygen", "--rotate", c.clientFile(keyFile))
	c.InstallKey("a")
	awaitKeyWarning("nodes b, c have the old cluster key")
	c.InstallKey("b")
	awaitKeyWarning("node c has the old cluster key")
	c.InstallKey("c")
	awaitKeyWarning("all nodes have the new cluster key, and nodes a, b, c have the old one too")
	c.CtlOK("keygen", "--drop-old", c.clientFile(keyFile))
	c.InstallKey(c.Nodes()...)
	awaitKeyWarning("the CA in ca.crt does not belong to the current cluster key")
}

// client is a host that sends requests to ramds.
type client struct {
	*Host
	http *http.Client
}

func (c *Cluster) newClient(name string, number byte) client {
	c.T().Helper()
	host, err := NewHost(c.Net, name, netip.AddrFrom4([4]byte{10, 77, 1, number}))
	c.must(err)
	return client{host, &http.Client{
		Timeout:   5 * time.Second,
		Transport: &http.Transport{DialContext: host.Dial, MaxIdleConnsPerHost: 8},
	}}
}

// Close releases the host.
func (cl client) Close() {
	cl.http.CloseIdleConnections()
	_ = cl.Host.Close()
}

// get returns the HTTP status of a request. path begins with the port.
func (cl client) get(c *Cluster, node, path string) (int, error) {
	port, path, _ := strings.Cut(path, "/")
	r, err := http.NewRequestWithContext(context.Background(), http.MethodGet,
		"http://"+net.JoinHostPort(c.Host(node), port)+"/"+path, nil)
	if err != nil {
		return 0, err
	}
	resp, err := cl.http.Do(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	_, err = io.Copy(io.Discard, resp.Body)
	if resp.StatusCode == http.StatusTooManyRequests && resp.Header.Get("Retry-After") == "" {
		err = errors.New("there is no Retry-After")
	}
	return resp.StatusCode, err
}

// await waits for a given HTTP status, because followers receive a new spec with a short delay.
func (cl client) await(c *Cluster, node, path string, status int) {
	c.T().Helper()
	c.Until(fmt.Sprintf("%s gets %d for %s of node %s", cl.Name, status, path, node), func() bool {
		got, err := cl.get(c, node, path)
		return err == nil && got == status
	})
}

// want waits for any response, because the node's ramd may be starting, and checks its status.
func (cl client) want(c *Cluster, node, path string, status int) {
	c.T().Helper()
	var got int
	c.Until("node "+node+" responds to "+cl.Name, func() bool {
		var err error
		got, err = cl.get(c, node, path)
		return err == nil
	})
	if got != status {
		c.T().Errorf("%s gets %d for %s of node %s, want %d", cl.Name, got, path, node, status)
	}
}

// exceedLimit sends requests until they are rate-limited. Health checks and other clients must be unaffected.
func (cl client) exceedLimit(c *Cluster, node string) {
	c.T().Helper()
	deadline := time.Now().Add(cluster.Timeout)
	var rejected atomic.Bool
	var requests sync.WaitGroup
	for range 4 {
		requests.Go(func() {
			for !rejected.Load() && time.Now().Before(deadline) {
				if status, err := cl.get(c, node, "8080/api/v1/status"); err == nil && status == http.StatusTooManyRequests {
					rejected.Store(true)
				}
			}
		})
	}
	requests.Wait()
	if !rejected.Load() {
		c.T().Errorf("%s is not rate-limited", cl.Name)
	}
	for range 200 {
		cl.want(c, node, "8080/primary", http.StatusOK)
	}
	if err := c.Get(node, "/status", &status.Status{}); err != nil {
		c.T().Errorf("the rate limit of one client affects another: %v", err)
	}
}
