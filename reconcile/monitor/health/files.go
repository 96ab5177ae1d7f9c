package health

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ramhq/ram/reconcile/state"
	"github.com/ramhq/ram/spec"
)

var fileRules = []rule{
	{
		code:    "file_differs",
		meaning: "A file that the spec names differs between the hosts, or one of them cannot use it.",
		remedy: "Copy the right file to every host; no restart is needed. See also [password " +
			"files](access.md#password-files).",
		onCluster: checkFiles, delay: longDelay, // an operator copies a file to one host after the other
	},
	{
		code:      "password_expiring",
		meaning:   "The `valid_until` of a role is less than ten days away.",
		remedy:    "Apply a later `valid_until`, or `login = false` if the role is no longer used.",
		onCluster: checkExpiringPasswords,
	},
	{
		code:      "password_expired",
		meaning:   "The `valid_until` of a role that can log in has passed.",
		remedy:    "Apply a later `valid_until`, or `login = false` if the role is no longer used.",
		onCluster: checkExpiredPasswords,
	},
}

// copies are the copies of one file on the reachable nodes.
type copies struct {
	state.SpecFile
	// versions are the distinct versions in the order of the nodes, and nodes has those with each version.
	versions []state.FileVersion
	nodes    map[state.FileVersion][]string
}

// checkFiles returns at most one condition for each file.
func checkFiles(c *cluster) (found List) {
	var all []*copies
	byPath := map[string]*copies{}
	for _, n := range c.reachable {
		declared, inSpec := c.rec.Spec.Node(n.name)
		if !inSpec {
			continue
		}
		for _, file := range state.SpecFilesOf(c.rec.Spec, declared) {
			version, isReported := n.view.Report.Files[file.Path]
			if !isReported {
				continue
			}
			if byPath[file.Path] == nil {
				byPath[file.Path] = &copies{SpecFile: file, nodes: map[state.FileVersion][]string{}}
				all = append(all, byPath[file.Path])
			}
			byPath[file.Path].add(n.name, version)
		}
	}
	// The leader may have yet to record a version that is about to become current.
	passwords := state.NextPasswordFiles(c.rec, c.obs)
	for _, file := range all {
		found = append(found, file.check(passwords[file.Path].Current, c.rec.Primary).about(file.Path)...)
	}
	return found
}

func (f *copies) add(node string, version state.FileVersion) {
	if version != "" && !slices.Contains(f.versions, version) {
		f.versions = append(f.versions, version)
	}
	f.nodes[version] = append(f.nodes[version], node)
}

// check describes the copies that differ. current is the version in effect, and empty except for a role's password.
func (f *copies) check(current state.FileVersion, primary string) List {
	title := fmt.Sprintf("%s, the %s", f.Path, f.Use)
	var outdated, groups []string
	for _, version := range f.versions {
		groups = append(groups, strings.Join(f.nodes[version], ", "))
		if current != "" && version != current {
			outdated = append(outdated, f.nodes[version]...)
		}
	}
	difference := fmt.Sprintf("%s, differs between the hosts (%s)", title, strings.Join(groups, " / "))
	mayDiffer := f.Kind == spec.OwnSecretFile || f.Kind == spec.OwnPublicFile
	switch lacking := f.nodes[""]; {
	case slices.Contains(outdated, primary):
		// The primary can neither set the password, nor revert a manual change of it.
		return failure(fmt.Sprintf("%s an outdated copy of %s, so the primary keeps the present password", have(outdated), title),
			"write the present password or a new one to that file on every node")
	case len(lacking) > 0:
		return warning(fmt.Sprintf("%s no usable copy of %s", have(lacking), title),
			"copy it to "+theirHosts(lacking)+"; ramctrl plan shows what is wrong with a file that exists")
	case len(outdated) > 0:
		return warning(fmt.Sprintf("%s a copy of %s, that differs from the password in effect", have(outdated), title),
			"give every node the same file")
	case len(f.versions) > 1 && mayDiffer:
		return notice(difference, "")
	case len(f.versions) > 1:
		return warning(difference, "give every host the same file")
	}
	return nil
}

// expiryNotice is how long before its expiry a password is a condition.
const expiryNotice = 10 * 24 * time.Hour

// expiryOf returns when the password of a role expires, and false if it does not or if the role cannot log in.
func expiryOf(r spec.Role) (time.Time, bool) {
	until, err := time.Parse(time.RFC3339, r.ValidUntil)
	return until, err == nil && r.Login && r.Ensure != spec.Absent
}

func checkExpiringPasswords(c *cluster) (found List) {
	for _, r := range c.rec.Spec.Roles {
		until, expires := expiryOf(r)
		if expires && until.After(c.obs.Now) && until.Before(c.obs.Now.Add(expiryNotice)) {
			message := fmt.Sprintf("the password of role %s expires at %s", r.Name, r.ValidUntil)
			found = append(found, warning(message, "set a later valid_until if its clients are to keep their access").about(r.Name)...)
		}
	}
	return found
}

func checkExpiredPasswords(c *cluster) (found List) {
	for _, r := range c.rec.Spec.Roles {
		until, expires := expiryOf(r)
		if !expires || until.After(c.obs.Now) {
			continue
		}
		// A time that had passed when it was applied was an intended lockout, which its plan has shown.
		severity := state.Failure
		if !declaredSince(c.rec, r).Before(until) {
			severity = state.Warning
		}
		message := fmt.Sprintf("the password of role %s expired at %s, so its clients cannot log in", r.Name, r.ValidUntil)
		found = append(found, condition(severity, message, "set a later valid_until, or login = false").about(r.Name)...)
	}
	return found
}

// declaredSince returns the time of the oldest retained revision since which a role has had its valid_until.
func declaredSince(rec *state.Record, r spec.Role) (since time.Time) {
	isSame := func(earlier spec.Role) bool { return earlier.Name == r.Name && earlier.ValidUntil == r.ValidUntil }
	for revision := range rec.RevisionsBackward() {
		if !slices.ContainsFunc(revision.Spec.Roles, isSame) {
			break
		}
		since = revision.At
	}
	return since
}
