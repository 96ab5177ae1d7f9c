// Package monitor groups the packages that describe a cluster to its operators: health derives the conditions, of which
// contention has those about waiting sessions; status has the status and the events; and notify formats notifications.
package monitor
