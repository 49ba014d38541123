package frontend

// Load is the current activity of one gateway.
type Load struct {
	TransferCounts
	Users []UserLoad // the busiest first
}

// UserLoad is the traffic of one user with one key, per second over the last few seconds.
type UserLoad struct {
	User, Key      string // Key is empty if the gateway trusts the claimed user.
	Requests       float64
	Sent, Received float64 // bytes
}
