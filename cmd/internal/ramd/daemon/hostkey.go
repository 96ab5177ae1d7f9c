package daemon

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"strings"

	"github.com/ramhq/ram/cmd/internal/api"
	"github.com/ramhq/ram/cmd/internal/base/clusterkey"
	"github.com/ramhq/ram/cmd/internal/base/transport"
	"github.com/ramhq/ram/cmd/internal/cluster/peer"
	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

// findKey adds the cluster key to a Start. Without --key-file, the key is optional for a node on a loopback address.
func (o Options) findKey(s Start) (Start, error) {
	path, missing := o.KeyFile, error(nil)
	if path == "" {
		path = clusterkey.DefaultPath(s.Spec.Name)
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			if missing = requireKey(s.Node, path); missing == nil {
				return s, nil
			}
		}
	}
	key, err := clusterkey.Open(path)
	// Open returns a usable File even with an error, and that File picks up the keys once the file is repaired.
	if err != nil && !o.isMember(s) {
		return s, cmp.Or(missing, err)
	}
	s.key = key
	return s, nil
}

// isMember reports whether this node already belongs to its cluster. A member needs the key only to admit other nodes,
// so a missing key must not keep its ramd, and possibly a primary, from starting. The member admits no node until the
// key file is readable.
func (o Options) isMember(s Start) bool {
	dataDir, err := o.ChooseDataDir(s)
	if err != nil {
		return false
	}
	id, err := peer.LoadIdentity(dataDir)
	return err == nil && id.PeerToken != ""
}

// requireKey returns an error unless n has a loopback address, the only case in which no cluster key is needed. The
// error names path as the missing key file.
func requireKey(n spec.Node, path string) error {
	if transport.IsLoopback(n.Host) {
		return nil
	}
	return fmt.Errorf("node %s has host %s, which is not a loopback address, so a cluster key is required: "+
		"run ramctrl secrets keygen %s on one host and copy the file to all others", n.Name, n.Host, path)
}

// keys returns the cluster keys that this ramd accepts.
func (d *Daemon) keys() []string {
	return acceptedKeys(d.start.key.Keys(), func(id string) bool {
		m := d.membership.Load()
		return m != nil && m.leader.Leads() && m.leader.Observed().HaveKey(m.store.Record(), id)
	})
}

// deriveCA returns the CA that belongs to the newest key in a file, or the zero value if there is no key. It is the CA
// that clients trust.
func deriveCA(file *clusterkey.File) state.DerivedCA {
	keys := file.Keys()
	if len(keys) == 0 {
		return state.DerivedCA{}
	}
	mac := hmac.New(sha256.New, []byte(keys[0]))
	mac.Write([]byte("ram: secret of the CA for clients"))
	id, _ := transport.CAIDOf(keys[0]) // a valid key is long enough
	return state.DerivedCA{Secret: hex.EncodeToString(mac.Sum(nil)), KeyID: id}
}

// acceptedKeys drops the previous key once every member has the newest one. Only the leader, which admits nodes, can
// determine that.
func acceptedKeys(keys []string, everyMemberHas func(id string) bool) []string {
	if len(keys) > 1 {
		if latest, err := transport.CAIDOf(keys[0]); err == nil && everyMemberHas(latest) {
			return keys[:1]
		}
	}
	return keys
}

// queryNode fetches the NodeInfo of a node. If this host has a cluster key, the node is authenticated with it.
func (j *joiner) queryNode(ctx context.Context, n spec.Node) (peer.NodeInfo, error) {
	if j.joining == nil {
		return j.client.NodeInfo(ctx, ramdIn(n).Addr)
	}
	return peer.AuthenticatedNodeInfo(ctx, ramdIn(n), j.joining)
}

// checkKeyless returns an error if this leader has no cluster key, and needs one to admit n.
func (j *joiner) checkKeyless(n spec.Node) error {
	switch {
	case j.joining != nil:
		return nil
	case j.otherHasKey():
		// The cluster uses a key, so this leader must not admit a node without authenticating it.
		return api.Errorf(http.StatusForbidden, "the host of the Raft leader, node %s, has no cluster key, and others "+
			"have one: copy it there, and start its ramd again", j.start.Node.Name)
	}
	if err := requireKey(n, clusterkey.DefaultPath(j.start.Spec.Name)); err != nil {
		return api.Errorf(http.StatusForbidden, "the Raft leader, node %s, admits no node: %s", j.start.Node.Name, err)
	}
	return nil
}

// missingKey returns a message if other hosts have a cluster key and this one does not, and otherwise "".
func (j *joiner) missingKey(responses map[string]peer.NodeInfo) string {
	for _, n := range j.start.Spec.Nodes {
		if j.joining == nil && responses[n.Name].HasKey {
			return fmt.Sprintf("this host has no cluster key, but the host of node %s has one: "+
				"copy the file from there, usually %s, and start ramd again", n.Name,
				clusterkey.DefaultPath(j.start.Spec.Name))
		}
	}
	return ""
}

// awaited returns a message about the voters that must respond before the cluster can be formed, or "" if all have.
func (j *joiner) awaited(silent map[string]error) string {
	var missing []string
	for _, name := range j.start.Spec.Topology().Voters() {
		if silent[name] == nil {
			continue
		}
		missing = append(missing, name)
		if isAuthenticationError(silent[name]) {
			return keyMismatchMessage(name, j.start.Spec.Name)
		}
	}
	if len(missing) == 0 {
		return ""
	}
	return "waiting for ramd on " + strings.Join(missing, ", ") + "; if it runs already, check the firewall, and ramd status there"
}

// isAuthenticationError reports whether a server responded, but not as the expected ramd. A handshake that times out
// says nothing about the server's key: the kernel also accepts connections for a ramd that is frozen or overloaded.
func isAuthenticationError(err error) bool {
	_, is := errors.AsType[*transport.AuthenticationError](err)
	return is && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled)
}

// keyMismatchMessage returns the message for a non-member whose key does not match that of node, which may be a member.
func keyMismatchMessage(node, cluster string) string {
	return fmt.Sprintf("the ramd of node %s could not be authenticated with this cluster key: copy the key file, "+
		"usually %s, from the host that is a member to the other host (in either direction if the cluster is new), "+
		"and restart ramd there",
		node, clusterkey.DefaultPath(cluster))
}

// keyRejectedMessage returns the message with which a member rejects a joining node that has a different key, or none.
func keyRejectedMessage(member, node, cluster string) string {
	return fmt.Sprintf("the ramd of node %[1]s could not be authenticated with the cluster key of the members: "+
		"copy the key file of node %[2]s, usually %[3]s, to the host of node %[1]s, and restart ramd there",
		node, member, clusterkey.DefaultPath(cluster))
}
