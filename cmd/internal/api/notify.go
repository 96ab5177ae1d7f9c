package api

import (
	"context"
	"time"
)

// TestNotifyRequest asks to send a test message.
type TestNotifyRequest struct {
	// Notify is the name of a notify block of the spec in force; all of them if it is missing.
	Notify string `json:"notify,omitempty"`
	By     string `json:"by,omitempty"`
}

// NotifyTested is what became of a test message.
type NotifyTested struct {
	Notify string `json:"notify"`
	// Node is the Raft leader, which has sent the message.
	Node      string `json:"node"`
	Delivered bool   `json:"delivered"`
	// Response is what the command has written. Of a web service it is the status, or the first line of an error.
	Response string `json:"response,omitempty"`
	// Error says why the message was not delivered.
	Error string `json:"error,omitempty"`
}

// notifyTestTime is the longest time that a test message takes.
const notifyTestTime = 35 * time.Second

// TestNotify sends a test message to receivers of the spec in force.
func (c *Client) TestNotify(ctx context.Context, r TestNotifyRequest) (out []NotifyTested, err error) {
	err = c.do(ctx, call{method: "POST", path: "/notify/test", in: r, wait: notifyTestTime}, &out)
	return out, err
}
