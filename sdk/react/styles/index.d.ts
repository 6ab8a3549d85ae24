// Lets TypeScript resolve `import "tigerchat-react/ui.css"`.
export {};
