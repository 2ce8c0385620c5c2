import js from "@eslint/js";

export default [
  js.configs.recommended,
  {
    rules: {
      eqeqeq: "error",
      // Keys and values can contain control characters.
      "no-control-regex": "off",
      "no-var": "error",
      "prefer-const": ["error", { destructuring: "all" }],
      // TypeScript checks this, and knows the global names of browsers.
      "no-undef": "off",
      "no-restricted-properties": ["error", ...["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => (
        { property, message: "Keys and values must stay text: use `el` or `fill`." }))],
    },
  },
];
