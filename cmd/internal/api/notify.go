package api

import (
	"time"
)

// TestNotifyRequest sends a test notification.
type TestNotifyRequest struct {
	// Notify is the name of a notify block in the current spec. It defaults to all blocks.
	Notify string `json:"notify,omitempty"`
	By     string `json:"by,omitempty"`
}

// NotifyTestResult is the result of a test notification.
type NotifyTestResult struct {
	Notify string `json:"notify"`
	// Node is the Raft leader, which sent the message.
	Node      string `json:"node"`
	Delivered bool   `json:"delivered"`
	// Response is the output of a command. For a web service it is the status, or the first line of an error.
	Response string `json:"response,omitempty"`
	// Error explains why the message was not delivered.
	Error string `json:"error,omitempty"`
}

// notifyTestTime bounds the delivery of a test notification.
const notifyTestTime = 35 * time.Second
