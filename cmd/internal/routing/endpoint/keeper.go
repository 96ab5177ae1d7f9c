package endpoint

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/ramhq/ram/cmd/internal/base/statedir"
)

const (
	// keeperLifetime is the lifetime that the keeper gives the address. It also covers the time that the next ramd needs
	// to find a leader.
	keeperLifetime = 20 * time.Second
	keeperInterval = time.Second
)

// keeperTask is the content of the keeper's file. The keeper exits when the file is removed or replaced.
type keeperTask struct {
	// Service is the virtual address, with the port of PostgreSQL or the pooler.
	Service netip.AddrPort `json:"service"`
	// Probe is the result of probes.
	Probe bool `json:"probe"`
	// Started distinguishes the tasks of successive keepers.
	Started int64 `json:"started"`
}

func (n *Node) keeperFile() string { return filepath.Join(n.cfg.DataDir, "endpoint.json") }

// HandOver starts a keeper if this node holds the virtual address. It must be called after Run has returned. A failure
// is only logged.
func (n *Node) HandOver() {
	if n.tenure == nil || !n.held.IsValid() {
		return
	}
	if err := n.startKeeper(); err != nil {
		n.cfg.Logger.Warn().Err(err).Msg("could not keep the address of the endpoint: start ramd again before it expires")
	}
}

func (n *Node) startKeeper() error {
	c := n.cfg.Record().Spec
	own, _ := c.Node(n.cfg.Node)
	a, err := locate(n.held)
	if err != nil || !a.added {
		return err
	}
	task := keeperTask{
		Service: netip.AddrPortFrom(a.ip, uint16(c.EndpointPort(own))), Probe: probes(n.tenure.command),
		Started: time.Now().UnixNano(),
	}
	if err := errors.Join(a.renew(keeperLifetime), statedir.WriteJSON(n.keeperFile(), task)); err != nil {
		return err
	}
	cmd := exec.Command(n.cfg.KeeperCommand[0], append(slices.Clone(n.cfg.KeeperCommand[1:]), n.keeperFile())...)
	cmd.Dir = "/"
	cmd.Env = []string{}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { _ = cmd.Wait() }() // reaps the process if it exits before ramd
	return nil
}

// dismissKeeper makes the keeper of an earlier ramd exit.
func (n *Node) dismissKeeper() {
	if err := os.Remove(n.keeperFile()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.cfg.Logger.Warn().Err(err).Msg("could not stop the process that keeps the address of the endpoint; remove the file")
	}
}

// KeeperMain is the keeper, whose task is in file. responds reports whether a server or pooler responds at host:port.
// It returns when the next ramd has started, the address has expired, or another host has it.
func KeeperMain(file string, responds func(ctx context.Context, addrs ...string) bool) error {
	var task keeperTask
	if err := statedir.ReadJSON(file, &task); err != nil {
		return err
	}
	ip := task.Service.Addr()
	for ; ; time.Sleep(keeperInterval) {
		ctx, cancel := context.WithTimeout(context.Background(), keeperInterval)
		inUse := responds(ctx, task.Service.String())
		cancel()
		a, err := locate(ip)
		if err != nil || !a.added {
			return err
		}
		var current keeperTask
		if statedir.ReadJSON(file, &current) != nil || current != task {
			return nil // the next ramd has removed or replaced the file
		}
		if inUse {
			_ = a.renew(keeperLifetime) // retried until the address has expired
		}
		// A cloud's network may respond to ARP or NDP on behalf of a host, so a probe would show nothing.
		if !task.Probe {
			continue
		}
		if other, _ := a.probe(); other != "" {
			return removeAddress(ip)
		}
	}
}
