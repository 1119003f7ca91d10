# What all tests install, unless they say otherwise.
image: {repository: localhost/gfs, tag: test, pullPolicy: Never}
gateway: {count: 1}
backup: {key: none}
