package door

// Load is what one gateway does now.
type Load struct {
	TransferCounts
	Users []UserLoad // the busiest first
}

// UserLoad is the traffic of one user by one key, per second over the last seconds.
type UserLoad struct {
	User, Key      string // Key is empty where the user's word counts.
	Requests       float64
	Sent, Received float64 // bytes
}
