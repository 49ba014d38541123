package cli

import "slices"

// Nearest returns the known words with the smallest edit distance from word, in their given order.
// It returns none if the distance is about half of word's length or more.
func Nearest(word string, known []string) []string {
	var best []string
	least := max(1, len(word)/2-1)
	for _, k := range known {
		d := editDistance(word, k)
		if d < least {
			best, least = nil, d
		}
		if d == least && !slices.Contains(best, k) {
			best = append(best, k)
		}
	}
	return best
}

// editDistance counts the letters to insert, delete or replace, and the neighbours to swap, to get
// from a to b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	before := make([]int, len(b)+1) // the row before row
	for i := range len(a) {
		next := make([]int, len(b)+1)
		next[0] = i + 1
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			next[j+1] = min(row[j+1]+1, next[j]+1, row[j]+cost)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				next[j+1] = min(next[j+1], before[j-1]+1)
			}
		}
		before, row = row, next
	}
	return row[len(b)]
}
