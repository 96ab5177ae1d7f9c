// Package notify selects and formats the notifications for the receivers in the spec's notify blocks.
//
// The cluster state holds each receiver's delivery position (state.Record.Notified), so a new leader resumes where the
// previous one stopped. Delivery is at least once: the leader records the position only after the receiver has accepted
// a message.
package notify
