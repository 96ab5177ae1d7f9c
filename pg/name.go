package pg

import (
	"fmt"
	"hash/fnv"
	"strings"
)

// MaxNameBytes is the maximum length of identifiers, replication slot names and application names. PostgreSQL
// silently truncates longer ones.
const MaxNameBytes = 63

// SlotPrefix is the prefix of the replication slots that nodes keep for each other.
const SlotPrefix = "ram_"

// SlotName returns the name of the replication slot that other nodes keep for a node: ram_ followed by the node's name.
// Slot names may contain only a-z, 0-9 and _, so letters are lowercased and every other character becomes _. The names
// db-1 and db_1 would map to the same slot, but node names cannot contain underscores. An overlong name is truncated
// and ends in a hash of the node's name.
func SlotName(node string) string { return nameFor(SlotPrefix, node) }

// ReleasedName returns the replication slot name and application_name that a node's server uses after it has been
// released from ram's management.
func ReleasedName(node string) string { return nameFor("standby_", node) }

// PatroniSlotName returns the name that Patroni gives to the replication slot of a member. Patroni uses the unmodified
// member name as the application_name.
func PatroniSlotName(member string) string { return nameFor("", member) }

func nameFor(prefix, node string) string {
	name := prefix + strings.Map(func(c rune) rune {
		c = foldASCII(c)
		isLetter := 'a' <= c && c <= 'z'
		isDigit := '0' <= c && c <= '9'
		if isLetter || isDigit {
			return c
		}
		return '_'
	}, node)
	if len(name) <= MaxNameBytes {
		return name
	}
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(node)) // never fails
	return name[:MaxNameBytes-9] + fmt.Sprintf("_%08x", hash.Sum32())
}

// ApplicationName returns the application_name of a node's walreceiver, by which synchronous_standby_names refers to
// the node. It equals the slot name. The bare node name is not used, because a subscription or pg_receivewal might have
// that name too, and PostgreSQL would count that client as the standby.
func ApplicationName(node string) string { return SlotName(node) }
