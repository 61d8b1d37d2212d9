image: {repository: localhost/rookery, tag: test, pullPolicy: Never}
