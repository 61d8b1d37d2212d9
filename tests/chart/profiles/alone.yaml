# One pod with only the required values.
config:
  host: [{name: example.org}]
