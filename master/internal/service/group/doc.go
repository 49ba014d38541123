// Package group manages the Raft group of masters: who is in it, who votes, and at which addresses.
// A Node does a master's part for the life of its process, and a Leader does the leader's for one
// term. It is implementation.
//
// The group of masters has one voter, or three of which any one may fail. Each master announces
// itself to the leader, which adds it as a non-voter. The second and third master get their votes
// together, because a quorum of two voters would need both. A fourth is a spare that gets the vote
// of a master that is removed.
//
// Leader.lock serializes changes to the masters' records and votes, and is held across proposals.
// moves.mu and survey.mu are leaves. The caller owns the goroutines that run Node.AnnounceLoop,
// Node.SurveyLoop, Node.NoteRunningLoop, Leader.Run and Leader.RunClocks.
package group
