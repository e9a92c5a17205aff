module driver

go 1.26

require raftlock v0.0.0

replace raftlock => ../../../../wire/clients/go
