package raftstore

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/raft"
)

// Member is a member of the Raft group.
type Member struct {
	// Name is the node's name in the spec.
	Name string
	// Incarnation is a random ID of the node's raft directory. A node that has lost its directory gets a new one. The
	// incarnation is part of the member's ID, so that node is a new member.
	Incarnation string
	// Address is the host:port at which the other members reach the node.
	Address string
	// Voter is false for a member that replicates the log but does not vote.
	Voter bool
}

// ID returns the member's Raft server ID, "name#incarnation". A node that has lost its raft directory, and with it its
// votes and log, is therefore a new member.
func (m Member) ID() string { return m.Name + idSeparator + m.Incarnation }

// nameFromID returns the name part of a member ID.
func nameFromID(id string) string {
	name, _, _ := strings.Cut(id, idSeparator)
	return name
}

const (
	idSeparator = "#"
	// maxNameLength leaves room for the incarnation within the 255-byte limit on handshake strings.
	maxNameLength = 200
)

func checkName(name string) error {
	if name == "" || len(name) > maxNameLength || strings.ContainsAny(name, idSeparator+targetSeparator+" \t\r\n") {
		return fmt.Errorf("node name %q must have 1 to %d bytes and no '#', '@' or space", name, maxNameLength)
	}
	return nil
}

func (m Member) check() error {
	if err := checkName(m.Name); err != nil {
		return err
	}
	if m.Incarnation == "" || len(m.Incarnation) > 32 || strings.Contains(m.Incarnation, idSeparator) {
		return fmt.Errorf("node %s: %q is not a valid incarnation", m.Name, m.Incarnation)
	}
	if m.Address == "" {
		return fmt.Errorf("node %s has no raft address", m.Name)
	}
	return nil
}

func (m Member) server() raft.Server {
	suffrage := raft.Nonvoter
	if m.Voter {
		suffrage = raft.Voter
	}
	return raft.Server{ID: raft.ServerID(m.ID()), Address: raft.ServerAddress(m.Address), Suffrage: suffrage}
}

func memberOf(server raft.Server) Member {
	name, incarnation, _ := strings.Cut(string(server.ID), idSeparator)
	return Member{
		Name: name, Incarnation: incarnation,
		Address: string(server.Address), Voter: server.Suffrage == raft.Voter,
	}
}

// membersOf returns the servers as members, sorted by name.
func membersOf(servers []raft.Server) []Member {
	members := make([]Member, len(servers))
	for i, server := range servers {
		members[i] = memberOf(server)
	}
	slices.SortFunc(members, compareIDs)
	return members
}

func compareIDs(a, b Member) int { return cmp.Compare(a.ID(), b.ID()) }
