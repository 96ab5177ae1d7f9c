package state

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/pg"
)

// A lost majority may have used serials, terms and timelines that the survivors never saw. A new Raft group skips this
// many of each, so that none is reused. Each skipped timeline costs a small file on every server.
const (
	SerialGap   = 1_000_000
	TermGap     = 1000
	TimelineGap = 32
)

// ForNewGroup returns a copy of the cluster state from which a new Raft group starts, after the majority of the old one
// is lost. self is the only voter, with its new incarnation. The other nodes remain members until they rejoin as new
// incarnations or are removed from the spec. A caller that begins a failover must first add TermGap to the term.
func (r *Record) ForNewGroup(clusterID string, self Member) *Record {
	next := *r
	next.ClusterID = clusterID
	// The digests are dropped, because the marks of the old group do not end the new one.
	next.Absent = mapped(r.Absent, func(m AbsentMember) AbsentMember { return AbsentMember{Member: m.Member} })
	next.Members = withEntry(r.Members, self.Name, self)
	next.Assignments = maps.Clone(r.Assignments)
	for node, a := range next.Assignments {
		a.Serial += SerialGap
		next.Assignments[node] = a
	}
	// A cluster without data has used no timeline.
	if r.SystemID != 0 {
		next.Timeline = max(r.Timeline, 1) + TimelineGap
	}
	return &next
}

// SupersededGroup is a Raft group that the takeover of a site has replaced. It may still have a majority and a primary.
type SupersededGroup struct {
	// ClusterID was its Record.ClusterID, under which it may still own backup repositories.
	ClusterID string `json:"cluster_id"`
	// LastTimeline is the highest timeline of the system SystemID that was left to it.
	SystemID     pg.SystemID `json:"system_id"`
	LastTimeline pg.Timeline `json:"last_timeline"`
	// Site took over at the time At, which is later than that of the preceding takeover whatever the clocks show.
	Site string    `json:"site"`
	At   time.Time `json:"at"`
	// Marks are the result of GroupMarks for it, and the proofs of this takeover for RivalMarkIn.
	Marks []string `json:"marks"`
}

// rank returns a string that sorts takeovers by time, and then by site.
func (g SupersededGroup) rank() string { return fmt.Sprintf("%020d/%s", g.At.UnixNano(), g.Site) }

// SupersededBy returns Record.Superseded for the group that replaces this one when a site takes over.
func (r *Record) SupersededBy(site string, at time.Time, lastTimeline pg.Timeline) []SupersededGroup {
	g := SupersededGroup{ClusterID: r.ClusterID, SystemID: r.SystemID, LastTimeline: lastTimeline, Site: site, At: at}
	if n := len(r.Superseded); n > 0 && !at.After(r.Superseded[n-1].At) {
		g.At = r.Superseded[n-1].At.Add(time.Nanosecond)
	}
	g.Marks = append(r.GroupMarks(), r.rankMarks(g.rank())...)
	return append(slices.Clip(r.Superseded), g)
}

// GroupMarks returns the values that, once published, prove that this Raft group was superseded. There is one for each
// valid peer token. Only a member can compute them, so the sender need not be authenticated, and the proof outlasts
// later rotations of the secrets. They must stay secret until a takeover.
func (r *Record) GroupMarks() []string {
	return r.sign("", "ram: a takeover has superseded "+r.ClusterID)
}

// rankMarks returns the values that prove a takeover with the given rank. Each begins with the rank and a space.
func (r *Record) rankMarks(rank string) []string {
	return r.sign(rank+" ", "ram: a takeover has the rank "+rank)
}

// sign returns, for each valid peer token, prefix followed by the HMAC of statement.
func (r *Record) sign(prefix, statement string) (marks []string) {
	for _, secrets := range r.AcceptedSecrets() {
		mac := hmac.New(sha256.New, []byte(secrets.PeerToken))
		mac.Write([]byte(statement))
		marks = append(marks, prefix+hex.EncodeToString(mac.Sum(nil)))
	}
	return marks
}

// SupersededMarks returns the marks of all groups that this one has superseded, directly or not.
func (r *Record) SupersededMarks() (marks []string) {
	for _, g := range r.Superseded {
		marks = append(marks, g.Marks...)
	}
	return marks
}

// OwnMarkIn returns the element of published that proves that this Raft group was superseded, or an empty string.
func (r *Record) OwnMarkIn(published []string) string {
	for _, mark := range r.GroupMarks() {
		if r.Formed() && slices.Contains(published, mark) {
			return mark
		}
	}
	for _, mark := range published {
		// A removed node may have taken over with secrets that have been rotated since.
		if slices.ContainsFunc(r.Absent, func(m AbsentMember) bool { return slices.Contains(m.Digests, digestOf(mark)) }) {
			return mark
		}
	}
	return ""
}

func digestOf(mark string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(mark))) }

// AbsentMember is a node of a passive site that was removed while it was unreachable. Its copy of the cluster state
// still has it as a member, so its site can take over.
type AbsentMember struct {
	Member
	// Digests are the SHA-256 digests of the marks that such a takeover would publish. They outlast later rotations of the
	// secrets. A new Raft group has none, because those marks do not end it.
	Digests []string `json:"digests,omitempty"`
}

// maxAbsent limits Record.Absent, because the nodes in it are queried each second.
const maxAbsent = 32

// addAbsent adds a member to Record.Absent, if the latest revision that has the node has it in a passive site.
func (r *Record) addAbsent(node string) {
	for _, revision := range slices.Backward(r.History) {
		n, found := revision.Spec.Node(node)
		if !found {
			continue
		}
		m, isMember := r.Members[node]
		passive := len(revision.Spec.Sites()) > 1 && n.Site != r.ActiveSite
		if isMember && passive {
			r.Absent = appendBounded(r.Absent, maxAbsent, AbsentMember{Member: m, Digests: mapped(r.GroupMarks(), digestOf)})
		}
		return
	}
}

// MayBeSuperseded reports whether there is a node whose site could take over.
func (r *Record) MayBeSuperseded() bool { return r.ActiveSite != "" || len(r.Absent) > 0 }

// RivalMarkIn returns an element of published that proves a takeover which is later than the one that founded this
// group, and did not start from this group; or an empty string. Of two such rivals, exactly one finds a mark.
func (r *Record) RivalMarkIn(published []string) string {
	if len(r.Superseded) == 0 || r.OwnMarkIn(published) != "" {
		return ""
	}
	own := r.Superseded[len(r.Superseded)-1].rank()
	for _, mark := range published {
		if rank, _, _ := strings.Cut(mark, " "); rank > own && slices.Contains(r.rankMarks(rank), mark) {
			return mark
		}
	}
	return ""
}

// FencingMarkIn returns an element of published that ends this Raft group, or an empty string.
func (r *Record) FencingMarkIn(published []string) string {
	return cmp.Or(r.OwnMarkIn(published), r.RivalMarkIn(published))
}

// LastSupersededTimeline returns the highest timeline of the current system on which a superseded group may have
// written, or zero if there was no takeover.
func (r *Record) LastSupersededTimeline() (last pg.Timeline) {
	for _, g := range r.Superseded {
		if g.SystemID == r.SystemID {
			last = max(last, g.LastTimeline)
		}
	}
	return last
}
