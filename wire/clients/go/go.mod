module raftlock

go 1.26
