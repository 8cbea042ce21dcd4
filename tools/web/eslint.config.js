export default [
  {
    rules: {
      eqeqeq: "error",
      "no-undef": "off", // TypeScript checks this more precisely
      "no-unused-vars": "error",
      "no-var": "error",
      "no-implicit-globals": "off",
      "prefer-const": "error",
    },
  },
];
